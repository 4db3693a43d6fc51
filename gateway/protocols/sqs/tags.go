package sqs

import (
	"context"
	"strings"
	"unicode/utf8"
)

const (
	// tagPrefix is prepended to a tag's key to form the name of the queue note that stores it.
	tagPrefix        = notePrefix + "tag."
	tagsMax          = 50
	tagKeyCharsMax   = 128
	tagValueCharsMax = 256
)

func (q *queue) tags() tags {
	all := make(tags)
	for name, value := range q.notes {
		if key, ok := strings.CutPrefix(name, tagPrefix); ok {
			all[key] = value
		}
	}
	return all
}

func (q *queue) tag(given map[string]string) error {
	for key, value := range given {
		_, inKey := forbiddenIn(key)
		_, inValue := forbiddenIn(value)
		switch {
		case key == "" || utf8.RuneCountInString(key) > tagKeyCharsMax || inKey:
			return invalidParameter.with("Tag keys must be between 1 and %d characters in length.", tagKeyCharsMax)
		case utf8.RuneCountInString(value) > tagValueCharsMax || inValue:
			return invalidParameter.with("Tag values must be between 0 and %d characters in length.", tagValueCharsMax)
		}
		q.notes[tagPrefix+key] = value
	}
	if len(q.tags()) > tagsMax {
		return invalidParameter.with("Too many tags added for queue %s.", q.name)
	}
	return nil
}

func (c *call) tagQueue(ctx context.Context, name string, req *request) (result, error) {
	if len(req.Tags) == 0 {
		return nil, missing("Tags")
	}
	return nil, c.change(ctx, name, func(q *queue) error { return q.tag(req.Tags) })
}

func (c *call) untagQueue(ctx context.Context, name string, req *request) (result, error) {
	if len(req.TagKeys) == 0 {
		return nil, missing("TagKeys")
	}
	return nil, c.change(ctx, name, func(q *queue) error {
		for _, key := range req.TagKeys {
			delete(q.notes, tagPrefix+key)
		}
		return nil
	})
}

func (c *call) listTags(ctx context.Context, name string, _ *request) (result, error) {
	q, err := c.existing(ctx, name)
	if err != nil {
		return nil, err
	}
	return struct {
		Tags tags `json:",omitempty" xml:"Tag"`
	}{q.tags()}, nil
}
