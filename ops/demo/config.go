package demo

import (
	"context"
	"errors"
	"fmt"
	"slices"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

func configScene() Scene {
	return Scene{
		Title:    "Configuration",
		Sentence: "Applications get configuration changes live. A canary gets them first.",
		Commands: []string{
			"flotilla config publish limits limits.json --label ring=canary",
			"flotilla config rollout limits --promote",
			"flotilla config watch limits",
		},
		play: (*demo).playConfig,
	}
}

const (
	document       = "limits"
	documentSchema = `{"type":"object","required":["orders_max"],"properties":{"orders_max":{"type":"integer","minimum":1}}}`
)

// limits is the decoded configuration document.
type limits struct {
	OrdersMax int `json:"orders_max"`
}

// A reader is an application that watches the document.
type reader struct {
	name, ring string
	limits     *flotilla.Watched[limits]
}

// configState is what the scene draws.
type configState struct {
	versions []*flotilla.ConfigVersion // oldest first
	info     *flotilla.ConfigInfo
	refused  []byte
	readers  []reader
}

func (d *demo) playConfig(ctx context.Context) (string, error) {
	var s configState
	publish := func(ordersMax int, opts flotilla.PublishOptions) (uint64, error) {
		body := fmt.Appendf(nil, `{"orders_max": %d}`, ordersMax)
		number, err := d.ns.Configs.Publish(ctx, document, body, &opts)
		if err != nil {
			s.refused = body
			return 0, err
		}
		version, info, err := d.ns.Configs.Get(ctx, document, number)
		if err == nil {
			s.versions, s.info = append(s.versions, version), info
		}
		return number, err
	}
	reaches := func(version uint64, readers []reader) error {
		return d.until(ctx, "the applications have the new version", func() (bool, error) {
			return !slices.ContainsFunc(readers, func(r reader) bool { return r.limits.Version() != version }), nil
		})
	}

	first, err := publish(100, flotilla.PublishOptions{Comment: "initial limits", Schema: new(documentSchema)})
	if err != nil {
		return "", err
	}
	for i, ring := range []string{"canary", "stable", "stable"} {
		r := reader{name: fmt.Sprintf("web-%d", i+1), ring: ring}
		opts := &flotilla.WatchConfigOptions[limits]{Subject: r.name, Labels: map[string]string{"ring": ring}}
		if r.limits, err = flotilla.Watch(ctx, d.ns.Configs, document, opts); err != nil {
			return "", err
		}
		context.AfterFunc(ctx, r.limits.Close)
		s.readers = append(s.readers, r)
	}
	d.picture = s.draw
	d.say(ctx, "Version %d is published with a schema, and three applications watch it.", first)
	d.pause(ctx, beat)

	second, err := publish(500, flotilla.PublishOptions{Comment: "raise the limit for the sale", Rollout: &flotilla.Rollout{Labels: map[string]string{"ring": "canary"}}})
	if err != nil {
		return "", err
	}
	if err := reaches(second, s.readers[:1]); err != nil {
		return "", err
	}
	d.say(ctx, "Version %d goes to the canary. The others keep version %d.", second, s.info.Current)
	d.show(ctx)

	if err := d.ns.Configs.Promote(ctx, document, second); err != nil {
		return "", err
	}
	if _, s.info, err = d.ns.Configs.Get(ctx, document, 0); err != nil {
		return "", err
	}
	if err := reaches(second, s.readers); err != nil {
		return "", err
	}
	d.confirm(ctx, "It is promoted, and all three have it without a restart.")
	d.pause(ctx, beat)

	if _, err := publish(-1, flotilla.PublishOptions{}); !errors.Is(err, flotilla.ErrInvalid) {
		return "", notRefused("a version that violates the schema", err)
	}
	d.alarm(ctx, "The schema rejects an invalid version. No application ever sees it.")
	d.show(ctx)
	return fmt.Sprintf("version %d rolled out, a bad one rejected", second), nil
}

// notRefused returns the error for a call that should have been rejected, but succeeded or failed differently.
func notRefused(what string, err error) error {
	if err == nil {
		return fmt.Errorf("%s was not rejected", what)
	}
	return fmt.Errorf("%s: %w", what, err)
}

func (s *configState) draw() []string {
	var lines []string
	for _, v := range s.versions {
		state := faint.of("replaced")
		switch {
		case v.Version == s.info.Current:
			state = good.of("● current")
		case s.info.Rollout != nil && v.Version == s.info.Rollout.Version:
			state = busy.of("○ for ring=%s", s.info.Rollout.Labels["ring"])
		}
		lines = append(lines, fmt.Sprintf("v%d  %-22s%s%s", v.Version, v.Body, faint.of("%-22s", v.Comment), state))
	}
	if s.refused != nil {
		lines = append(lines, bad.of("    %-44s✗ REFUSED", s.refused))
	}
	var boxes [][]string
	for _, r := range s.readers {
		frame, ordersMax := good, r.limits.Value().OrdersMax
		if r.limits.Version() != s.info.Current {
			frame = busy
		}
		boxes = append(boxes, box(frame, thirdColumns, r.name+" · "+r.ring,
			fmt.Sprintf("version %d", r.limits.Version()), fmt.Sprintf("up to %d orders", ordersMax), bar(frame, ordersMax, 500, thirdColumns-4)))
	}
	return slices.Concat(box(accent, pictureColumns, "document "+document, padded(lines, 3)...), arrows(3), beside(2, boxes...))
}
