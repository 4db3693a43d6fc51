package render

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"iter"
	"maps"
	"slices"
	"strconv"
	"text/template/parse"
)

// These constants limit one execution of a template.
const (
	outputBytesMax = 16 << 20
	// stepsMax limits the work of one execution, and thereby its time and memory. Each template node costs one step. The
	// arguments and the result of a function cost one step per list item, and one step per bytesPerStep bytes of a string.
	stepsMax     = 20_000_000
	bytesPerStep = 8
	depthMax     = 100
)

var (
	errTooLarge = fmt.Errorf("the output is larger than %d MiB", outputBytesMax>>20)
	errTooLong  = fmt.Errorf("the template takes more than %d million steps", stepsMax/1_000_000)
	// errBreak and errContinue carry a break or continue action up to the enclosing range.
	errBreak    = errors.New("break")
	errContinue = errors.New("continue")
)

// An execution runs a template once.
//
// Templates are parsed with text/template/parse, but are not executed with text/template. The text/template executor cannot be
// bounded or canceled, and prints "<no value>" for missing data. It also calls methods by name, which forces the linker to keep
// every exported method in the binary.
type execution struct {
	template  *template
	data      *data
	functions map[string]function
	// stopped returns an error once the execution has been canceled, and nil until then.
	stopped func() error

	out bytes.Buffer
	// variables holds the variables in scope, with the innermost last.
	variables    []variable
	steps, depth int
}

type variable struct {
	name  string
	value any
}

// execute returns all of a template's output, or an error (W1).
func (t *template) execute(ctx context.Context, from *data) ([]byte, error) {
	e := &execution{template: t, data: from, functions: functions(), stopped: ctx.Err, variables: []variable{{name: "$"}}}
	if err := e.list(t.main.Root, nil); err != nil {
		return nil, err
	}
	return e.out.Bytes(), nil
}

func (e *execution) list(list *parse.ListNode, dot any) error {
	if list == nil {
		return nil
	}
	for _, node := range list.Nodes {
		if err := e.node(node, dot); err != nil {
			return e.at(node, err)
		}
	}
	return nil
}

func (e *execution) node(node parse.Node, dot any) error {
	if err := e.spend(1); err != nil {
		return err
	}
	switch node := node.(type) {
	case *parse.TextNode:
		return e.write(string(node.Text))
	case *parse.ActionNode:
		value, err := e.declare(node.Pipe, dot)
		if err != nil || len(node.Pipe.Decl) > 0 {
			return err
		}
		text, err := textOf(value)
		if err != nil {
			return fmt.Errorf("%s: %w", node, err)
		}
		return e.write(text)
	case *parse.IfNode:
		return e.branch(&node.BranchNode, dot)
	case *parse.WithNode:
		return e.branch(&node.BranchNode, dot)
	case *parse.RangeNode:
		return e.loop(node, dot)
	case *parse.TemplateNode:
		return e.include(node, dot)
	case *parse.BreakNode:
		return errBreak
	case *parse.ContinueNode:
		return errContinue
	default:
		return fmt.Errorf("%s is not supported", node)
	}
}

func (e *execution) write(text string) error {
	if e.out.Len()+len(text) > outputBytesMax {
		return errTooLarge
	}
	e.out.WriteString(text)
	return nil
}

// branch executes an "if" or "with" action of the template.
func (e *execution) branch(node *parse.BranchNode, dot any) error {
	defer e.leaveScope(len(e.variables))
	value, err := e.declare(node.Pipe, dot)
	switch {
	case err != nil:
		return err
	case !isTrue(value):
		return e.list(node.ElseList, dot)
	case node.Type() == parse.NodeWith:
		return e.list(node.List, value)
	default:
		return e.list(node.List, dot)
	}
}

func (e *execution) loop(node *parse.RangeNode, dot any) error {
	defer e.leaveScope(len(e.variables))
	over, err := e.declare(node.Pipe, dot)
	if err != nil {
		return err
	}

	items, err := itemsOf(over)
	if err == nil {
		err = e.spend(weight(over))
	}
	if err != nil {
		return err
	}

	scope, empty := len(e.variables), true
	for key, item := range items {
		empty = false
		values := []any{key, item}[2-len(node.Pipe.Decl):]
		for i, declared := range node.Pipe.Decl {
			e.variable(declared.Ident[0]).value = values[i]
		}
		if err = e.spend(1); err == nil {
			err = e.list(node.List, item)
		}
		e.leaveScope(scope)
		if errors.Is(err, errBreak) {
			break
		}
		if err != nil && !errors.Is(err, errContinue) {
			return err
		}
	}

	if !empty {
		return nil
	}
	if err := e.list(node.ElseList, dot); !errors.Is(err, errBreak) {
		// As in text/template, a break in the else branch ends only this range, and not an enclosing one.
		return err
	}
	return nil
}

// itemsOf returns the keys and items that a range action iterates over. A map is iterated in key order.
func itemsOf(value any) (iter.Seq2[any, any], error) {
	var count int64
	var item func(i int64) (key, item any)
	switch value := bare(value).(type) {
	case nil:
	case int64:
		count, item = value, func(i int64) (any, any) { return i, i }
	case []any:
		count, item = int64(len(value)), func(i int64) (any, any) { return i, value[i] }
	case map[string]any:
		names := slices.Sorted(maps.Keys(value))
		count, item = int64(len(names)), func(i int64) (any, any) { return names[i], value[names[i]] }
	default:
		return nil, fmt.Errorf("range requires a list, a map or an integer, not %s", kindOf(value))
	}
	return func(yield func(any, any) bool) {
		for i := range count {
			if !yield(item(i)) {
				return
			}
		}
	}, nil
}

func (e *execution) include(node *parse.TemplateNode, dot any) (err error) {
	tree := e.template.defined[node.Name]
	if tree == nil {
		return fmt.Errorf("the template %q is not defined", node.Name)
	}
	if e.depth == depthMax {
		return fmt.Errorf("templates are nested more than %d deep", depthMax)
	}
	var argument any
	if node.Pipe != nil {
		if argument, err = e.declare(node.Pipe, dot); err != nil {
			return err
		}
	}
	outer := e.variables
	e.variables, e.depth = []variable{{"$", argument}}, e.depth+1
	err = e.list(tree.Root, argument)
	e.variables, e.depth = outer, e.depth-1
	return err
}

// declare evaluates a pipeline, and stores the result in any variables that the pipeline declares or assigns.
func (e *execution) declare(pipe *parse.PipeNode, dot any) (value any, err error) {
	var piped []any
	for _, command := range pipe.Cmds {
		if value, err = e.command(command.Args, dot, piped); err != nil {
			return nil, err
		}
		piped = []any{value}
	}
	for _, declared := range pipe.Decl {
		name := declared.Ident[0]
		if !pipe.IsAssign {
			e.variables = append(e.variables, variable{name: name})
		}
		target := e.variable(name)
		if target == nil {
			return nil, fmt.Errorf("the variable %s is not declared", name)
		}
		target.value = value
	}
	return value, nil
}

// command evaluates one stage of a pipeline. piped holds the result of the previous stage, or is empty for the first stage.
func (e *execution) command(words []parse.Node, dot any, piped []any) (any, error) {
	if name, ok := words[0].(*parse.IdentifierNode); ok {
		return e.call(name.Ident, words[1:], dot, piped)
	}
	if len(words) > 1 || len(piped) > 0 {
		return nil, fmt.Errorf("%s is not a function, and takes no arguments", words[0])
	}
	return e.operand(words[0], dot)
}

func (e *execution) call(name string, words []parse.Node, dot any, piped []any) (any, error) {
	f := e.functions[name]
	if count := len(words) + len(piped); count < f.least || count > f.least && !f.variadic {
		return nil, fmt.Errorf("wrong number of arguments: expected %s %s", name, f.usage)
	}

	args, steps := make([]any, 0, len(words)+len(piped)), 1
	for _, word := range words {
		value, err := e.operand(word, dot)
		if err != nil || name == "and" && !isTrue(value) || name == "or" && isTrue(value) {
			return value, err
		}
		args = append(args, value)
	}
	args = append(args, piped...)

	if !f.constant {
		for _, arg := range args {
			steps += weight(arg)
		}
	}

	c := &call{args: args, data: e.data}
	result := f.do(c)
	if c.err != nil {
		return nil, fmt.Errorf("%s: %w", name, c.err)
	}
	if !f.constant {
		steps += weight(result)
	}
	return result, e.spend(steps + c.steps)
}

func (e *execution) operand(node parse.Node, dot any) (any, error) {
	switch node := node.(type) {
	case *parse.DotNode:
		return dot, nil
	case *parse.NilNode:
		return nil, nil
	case *parse.BoolNode:
		return node.True, nil
	case *parse.StringNode:
		return node.Text, nil
	case *parse.NumberNode:
		if node.IsInt {
			return node.Int64, nil
		}
		if node.IsFloat {
			return numberOf(strconv.FormatFloat(node.Float64, 'f', -1, 64)), nil
		}
	case *parse.FieldNode:
		return field(dot, node.Ident)
	case *parse.VariableNode:
		if found := e.variable(node.Ident[0]); found != nil {
			return field(found.value, node.Ident[1:])
		}
		return nil, fmt.Errorf("the variable %s is not declared", node.Ident[0])
	case *parse.ChainNode:
		value, err := e.operand(node.Node, dot)
		if err != nil {
			return nil, err
		}
		return field(value, node.Field)
	case *parse.PipeNode:
		return e.declare(node, dot)
	case *parse.IdentifierNode:
		return e.call(node.Ident, nil, dot, nil)
	}
	return nil, fmt.Errorf("%s is not supported", node)
}

// variable returns the innermost variable with the given name, or nil.
func (e *execution) variable(name string) *variable {
	for i := len(e.variables) - 1; i >= 0; i-- {
		if e.variables[i].name == name {
			return &e.variables[i]
		}
	}
	return nil
}

func (e *execution) leaveScope(variables int) { e.variables = e.variables[:variables] }

func (e *execution) spend(steps int) error {
	if e.steps += steps; e.steps > stepsMax {
		return errTooLong
	}
	return e.stopped()
}

// A placedError is an error with its position in the template.
type placedError struct {
	place string
	err   error
}

func (e *placedError) Error() string { return e.place + ": " + e.err.Error() }
func (e *placedError) Unwrap() error { return e.err }

// at adds the node's position to an error, unless the error already has the position of an inner node.
func (e *execution) at(node parse.Node, err error) error {
	if _, placed := errors.AsType[*placedError](err); placed || errors.Is(err, errBreak) || errors.Is(err, errContinue) {
		return err
	}
	place, _ := e.template.main.ErrorContext(node)
	return &placedError{place, err}
}
