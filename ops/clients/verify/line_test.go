package verify

import (
	"testing"

	"github.com/anishathalye/porcupine"
	"github.com/stretchr/testify/require"
)

// This test proves that the checker for locks and elections can fail. Each invalid history breaks exactly one rule.
func TestLockCheckerRejectsInvalidHistories(t *testing.T) {
	t.Parallel()
	type call struct {
		in  lineInput
		out lineOutput
	}
	join := func(claim int, token uint64, where where, ahead int) call {
		return call{lineInput{act: joins, claim: claim}, lineOutput{token: token, where: where, ahead: ahead}}
	}
	alone := func(c call) call {
		c.in.alone = true
		return c
	}
	await := func(claim int, where where) call {
		return call{lineInput{act: awaits, claim: claim}, lineOutput{where: where}}
	}
	do := func(act act, claim int, done bool) call {
		return call{lineInput{act: act, claim: claim}, lineOutput{done: done}}
	}
	end := func(claim int) call { return call{in: lineInput{act: ends, claim: claim}} }
	say := func(claim, value int) call {
		return call{lineInput{act: proclaims, claim: claim, value: value}, lineOutput{done: true}}
	}
	leader := func(token uint64, value int) call {
		return call{lineInput{act: looks}, lineOutput{holders: []uint64{token}, value: value}}
	}
	look := func(holders, waiters []uint64) call {
		return call{lineInput{act: looks}, lineOutput{holders: holders, waiters: waiters}}
	}
	first, second, third := join(1, 5, holding, 0), join(2, 7, waiting, 0), join(3, 8, waiting, 1)
	silent := join(2, 0, untold, 0) // the caller never got a response

	tests := map[string]struct {
		kind  LineKind
		calls []call // the calls, which run one after another
		want  bool
	}{
		"it passes on in order": {Exclusive, []call{
			first, second, third, do(leaves, 1, true), await(2, holding), await(3, waiting), do(writes, 2, true), do(leaves, 2, true), await(3, holding),
		}, true},
		"two hold it": {Exclusive, []call{first, join(2, 7, holding, 0)}, false},
		"two hold it after a wait": {Exclusive, []call{
			first, second, await(2, holding),
		}, false},
		"a token comes again":           {Exclusive, []call{first, do(leaves, 1, true), join(2, 5, holding, 0)}, false},
		"a token is smaller":            {Exclusive, []call{first, do(leaves, 1, true), join(2, 4, holding, 0)}, false},
		"somebody overtakes":            {Exclusive, []call{first, second, third, do(leaves, 1, true), await(3, holding)}, false},
		"nobody gets it":                {Exclusive, []call{first, second, do(leaves, 1, true), await(2, waiting)}, false},
		"a free one is held":            {Exclusive, []call{first, do(leaves, 1, true), join(2, 7, waiting, 0)}, false},
		"who would not wait is refused": {Exclusive, []call{first, join(2, 0, gone, 0), do(leaves, 1, true), join(3, 8, holding, 0)}, true},
		"a free one is refused":         {Exclusive, []call{first, do(leaves, 1, true), join(2, 0, gone, 0)}, false},
		"a reader is refused":           {Shared, []call{first, join(2, 0, gone, 0)}, false},
		"a place is forgotten":          {Exclusive, []call{first, second, await(2, gone)}, false},
		"a lease ends":                  {Exclusive, []call{first, second, end(1), await(2, holding), do(leaves, 1, false)}, true},
		"a waiter's lease ends":         {Exclusive, []call{first, second, third, end(2), do(leaves, 1, true), await(3, holding)}, true},
		"no lease ended":                {Exclusive, []call{first, second, await(2, holding), end(1)}, false},
		"an ended one comes back": {Exclusive, []call{
			first, second, end(1), await(2, holding), do(leaves, 2, true), await(1, holding),
		}, false},
		"a released one comes back":   {Exclusive, []call{first, do(leaves, 1, true), await(1, holding)}, false},
		"released twice":              {Exclusive, []call{first, do(leaves, 1, true), do(leaves, 1, true)}, false},
		"a release is refused":        {Exclusive, []call{first, do(leaves, 1, false)}, false},
		"an old token writes":         {Exclusive, []call{first, second, end(1), await(2, holding), do(writes, 1, true)}, false},
		"an old token is refused":     {Exclusive, []call{first, second, end(1), await(2, holding), do(writes, 1, false)}, true},
		"a waiter writes":             {Exclusive, []call{first, second, do(writes, 2, true)}, false},
		"a holder may not write":      {Exclusive, []call{first, do(writes, 1, false)}, false},
		"a wrong number waits":        {Exclusive, []call{first, second, join(3, 8, waiting, 0)}, false},
		"the line is seen":            {Exclusive, []call{first, second, look([]uint64{5}, []uint64{7})}, true},
		"a holder is not seen":        {Exclusive, []call{first, second, look([]uint64{7}, nil)}, false},
		"an unknown one is in line":   {Exclusive, []call{first, silent, third, do(leaves, 1, true), await(3, waiting), end(2), await(3, holding)}, true},
		"an unknown one was never":    {Exclusive, []call{first, silent, end(2), join(3, 8, waiting, 0)}, true},
		"readers share it":            {Shared, []call{first, join(2, 7, holding, 0), do(writes, 1, true), do(writes, 2, true)}, true},
		"readers do not share it":     {Shared, []call{first, second}, false},
		"a writer comes in":           {Shared, []call{first, alone(join(2, 7, holding, 0))}, false},
		"a reader overtakes a writer": {Shared, []call{first, alone(second), join(3, 8, holding, 1)}, false},
		"readers go in together": {Shared, []call{
			alone(first), second, third, do(leaves, 1, true), await(3, holding), await(2, holding),
		}, true},
		"a reader comes to a writer": {Shared, []call{alone(first), join(2, 7, holding, 0)}, false},
		"as many as permits":         {Counted, []call{first, join(2, 7, holding, 0), join(3, 8, waiting, 0), do(leaves, 1, true), await(3, holding)}, true},
		"more than permits":          {Counted, []call{first, join(2, 7, holding, 0), join(3, 8, holding, 0)}, false},
		"a permit is lost":           {Counted, []call{first, second}, false},
		"an old permit writes":       {Counted, []call{first, join(2, 7, holding, 0), end(1), do(leaves, 1, false), do(writes, 1, true)}, false},
		"a leader is told of":        {Election, []call{first, second, say(1, 3), leader(5, 3), say(2, 4), leader(5, 3), end(1), leader(7, 4)}, true},
		"two lead":                   {Election, []call{first, join(2, 7, holding, 0)}, false},
		"an old value":               {Election, []call{first, say(1, 3), leader(5, 0)}, false},
		"an old leader":              {Election, []call{first, second, do(leaves, 1, true), leader(5, 0)}, false},
		"an old leader proclaims":    {Election, []call{first, second, do(leaves, 1, true), say(1, 3)}, false},
		"nobody leads":               {Election, []call{first, look(nil, nil)}, false},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var history []porcupine.Operation
			for i, c := range tt.calls {
				c.in.kind = tt.kind
				op := porcupine.Operation{ClientId: i, Input: c.in, Output: c.out, Call: int64(2 * i), Return: int64(2*i + 1)}
				if c.in.act == ends || c.out.where == untold && c.in.act == joins {
					op.Return = Never
				}
				history = append(history, op)
			}
			require.Equal(t, tt.want, porcupine.CheckOperations(lineModel(), history))
		})
	}
}

// If a lock request gets no response, its fencing token is unknown. The function identify must match such requests to the tokens that no
// caller received.
func TestLockRequestsWithUnknownOutcomesAreMatchedToTokens(t *testing.T) {
	t.Parallel()
	op := func(act act, name string, claim int, out lineOutput, call, until int64) porcupine.Operation {
		return porcupine.Operation{Input: lineInput{act: act, name: name, claim: claim}, Output: out, Call: call, Return: until}
	}
	history := []porcupine.Operation{
		op(joins, "a", 1, lineOutput{token: 1, where: holding}, 0, 1),
		op(joins, "b", 3, lineOutput{token: 3, where: holding}, 4, 5),
		op(joins, "a", 4, lineOutput{token: 4, where: waiting, ahead: 1}, 6, 7),
		op(leaves, "a", 1, lineOutput{done: true}, 8, 9),
		op(awaits, "a", 4, lineOutput{where: waiting}, 10, 11),
		op(awaits, "a", 4, lineOutput{where: holding}, 12, 30),
	}
	silent := func(claim int, call, until int64) []porcupine.Operation {
		return []porcupine.Operation{op(joins, "a", claim, lineOutput{}, call, until), op(ends, "a", claim, lineOutput{}, call, until)}
	}
	require.False(t, porcupine.CheckOperations(lineModel(), identify(history)), "no claim is ahead of the waiter")
	require.False(t, porcupine.CheckOperations(lineModel(), identify(append(silent(2, 6, 30), history...))), "the silent claim started after token 3 was issued")
	require.False(t, porcupine.CheckOperations(lineModel(), identify(append(silent(2, 2, 9), history...))), "the silent claim had already ended")

	ghost := []porcupine.Operation{
		op(joins, "a", 1, lineOutput{token: 1, where: holding}, 0, 1),
		op(joins, "a", 4, lineOutput{token: 4, where: waiting, ahead: 2}, 6, 7),
	}
	require.False(t, porcupine.CheckOperations(lineModel(), identify(append(silent(2, 2, 30), ghost...))), "one silent claim cannot hold two positions")
	require.True(t, porcupine.CheckOperations(lineModel(), identify(append(append(silent(2, 2, 30), silent(3, 2, 30)...), ghost...))))

	// A shared and an exclusive lock request can be queued at the same time, even if neither caller got a response.
	alone := silent(3, 2, 30)
	for i := range alone {
		in := as[lineInput](alone[i].Input)
		in.alone = true
		alone[i].Input = in
	}
	require.True(t, porcupine.CheckOperations(lineModel(), identify(append(append(silent(2, 2, 30), alone...), ghost...))))

	// Two lock requests without a response, made at different times, could each have token 2. Only the later request is consistent with
	// the read.
	later := []porcupine.Operation{
		op(joins, "a", 1, lineOutput{token: 1, where: holding}, 0, 1),
		op(looks, "a", 0, lineOutput{holders: []uint64{1}, waiters: []uint64{2}}, 7, 9),
		op(joins, "a", 5, lineOutput{token: 3, where: waiting}, 13, 14),
	}
	require.True(t, porcupine.CheckOperations(lineModel(), identify(append(append(silent(2, 2, 4), silent(3, 6, 12)...), later...))))
	require.False(t, porcupine.CheckOperations(lineModel(), identify(append(silent(2, 2, 4), later...))), "the silent claim had already ended")

	// This history has so many lock requests without a response that the checker could not try every order. The checker relies on
	// identify() to match those requests to fencing tokens.
	var many []porcupine.Operation
	for i := range 40 {
		many = append(many, silent(10+i, 2, int64(20+i))...)
	}
	many = identify(append(many, history...))
	require.Len(t, many, len(history)+2)
	require.True(t, porcupine.CheckOperations(lineModel(), many))
}
