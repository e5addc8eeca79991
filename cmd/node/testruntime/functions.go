package testruntime

import (
	"context"
	"errors"
	"testing"

	"writ/actors/apps/manifest"
	"writ/actors/worker"
	"writ/base/workerproto"
)

// functions returns the app's sink functions, or those with which the test plays receivers, for the matching requests.
func (s *session) functions(t *testing.T, simulated bool, matches func(manifest.Function) bool) (list []worker.SinkFunction) {
	t.Helper()
	run := func(_ context.Context, call workerproto.FunctionCall, request []byte) (workerproto.Result, []byte) {
		result, reply, err := s.callFunction(call, request)
		if err != nil {
			t.Errorf("sink %s: %v", call.Sink, err)
		}
		return result, reply
	}
	for _, kind := range s.app.Manifest.GetKinds() {
		for _, sink := range kind.GetSinks() {
			if id := (manifest.Function{Kind: kind.GetName(), Sink: sink.GetName(), Request: sink.GetRequest()}); matches(id) {
				spec := manifest.SinkSpec{ID: id, Reply: s.app.Message(sink.GetReply()), Run: run, Simulated: simulated}
				list = append(list, worker.SinkFunction(manifest.NewSinkFunction(spec)))
			}
		}
	}
	return list
}

func (s *session) callFunction(call workerproto.FunctionCall, request []byte) (result workerproto.Result, reply []byte, err error) {
	call.Message.Data = workerproto.Span{0, uint32(len(request))}
	res, err := s.exchange(&frame{header{Type: workerproto.Call, Call: &call}, request})
	switch {
	case err != nil:
		return result, nil, err
	case res.Return == nil:
		return result, nil, errors.New("the test has not returned the result of the call")
	case res.Return.Result.Reply != nil:
		reply, err = (&workerproto.Frame{Data: res.data}).Bytes(*res.Return.Result.Reply)
	}
	return res.Return.Result, reply, err
}
