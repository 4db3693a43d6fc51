package flotilla_test

import (
	"context"
	"errors"
	"fmt"
	"strings"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

func (s *tenantScenario) triggers(ctx context.Context, verb string, args []string) ([]string, error) {
	triggers, name := s.node.Client.Namespace("default").Triggers, argument(args, 0)
	switch verb {
	case "settrigger":
		settings := flotilla.TriggerSettings{Prefix: args[1], Queue: args[2]}
		for _, kind := range args[3:] {
			settings.Kinds = append(settings.Kinds, flotilla.ChangeKind(kind))
		}
		_, err := triggers.Set(ctx, name, settings, nil)
		return []string{"done"}, err
	case "trigger":
		t, err := triggers.Get(ctx, name)
		if errors.Is(err, flotilla.ErrTriggerNotFound) {
			return []string{"nothing"}, nil
		}
		if err != nil {
			return nil, err
		}
		return []string{t.Settings.Prefix + " " + t.Settings.Queue + " " + strings.Trim(fmt.Sprint(t.Settings.Kinds), "[]")}, nil
	case "triggers":
		return describeAll(triggers.List(ctx, name), func(t *flotilla.Trigger) string {
			return t.Name + " " + strings.ToLower(strings.TrimPrefix(t.State.String(), "TRIGGER_STATE_"))
		})
	case "pausetrigger":
		return []string{"done"}, triggers.Pause(ctx, name)
	case "resumetrigger":
		return []string{"done"}, triggers.Resume(ctx, name)
	case "acceptgap":
		return []string{"done"}, triggers.AcceptGap(ctx, name)
	case "deletetrigger":
		deleted, err := triggers.Delete(ctx, name)
		return []string{ifSo(deleted, "done") + ifSo(!deleted, "nothing")}, err
	case "parsechange":
		c, err := flotilla.ParseKeyChange([]byte(args[0]))
		if err != nil {
			return nil, err
		}
		return []string{fmt.Sprintf("%s %x:%x %d %d", c.Kind, c.Key, c.Value, c.Revision, c.LastRevision)}, nil
	default:
		return s.account(ctx, verb, args)
	}
}
