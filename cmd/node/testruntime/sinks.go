package testruntime

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"testing"

	"google.golang.org/protobuf/encoding/protojson"

	"writ/actors/apps/manifest"
	"writ/actors/entitytest"
	"writ/actors/worker"
	"writ/base/commandjson"
	"writ/base/workerproto"
	"writ/connectors"
	sinkv1 "writ/proto/writ/sink/v1"
)

// playReceiver lets the test answer the requests of one type to a sink.
func (s *session) playReceiver(t *testing.T, w *entitytest.World, req *frame) {
	t.Helper()
	if s.SinkFunctions {
		s.simulated[manifest.Function{Sink: req.Kind, Request: req.Request}] = true
		w.RunFunctions(s.functions(t, s.deployed)...)
		return
	}
	w.Sink(req.Kind, func(e connectors.Event) *sinkv1.Answer {
		answer, err := s.callSink(e)
		if err != nil {
			t.Errorf("sink %s: %v", e.Sink, err)
		}
		return answer
	})
}

// functions returns the apps' sink functions, and those with which the test plays receivers.
func (s *session) functions(t *testing.T, d *deployment) (list []worker.SinkFunction) {
	t.Helper()
	for _, app := range d.apps {
		run := func(_ context.Context, call workerproto.FunctionCall, request []byte) (workerproto.Result, []byte) {
			result, reply, err := s.callFunction(app.version, call, request)
			if err != nil {
				t.Errorf("sink %s: %v", call.Sink, err)
			}
			return result, reply
		}
		for _, kind := range app.Manifest.GetKinds() {
			for _, sink := range kind.GetSinks() {
				id := manifest.Function{Kind: kind.GetName(), Sink: sink.GetName(), Request: sink.GetRequest()}
				simulated := s.simulated[manifest.Function{Sink: id.Sink, Request: id.Request}]
				if simulated || slices.Contains(app.Functions, id) {
					spec := manifest.SinkSpec{ID: id, Reply: app.Message(sink.GetReply()), Run: run, Simulated: simulated}
					list = append(list, worker.SinkFunction(manifest.NewSinkFunction(spec)))
				}
			}
		}
	}
	return list
}

func (s *session) callFunction(version int, call workerproto.FunctionCall, request []byte) (result workerproto.Result, reply []byte, err error) {
	call.Message.Data = workerproto.Span{0, uint32(len(request))}
	res, err := s.exchange(&frame{header{Type: workerproto.Call, Call: &call, Version: version}, request})
	switch {
	case err != nil:
		return result, nil, err
	case res.Return == nil:
		return result, nil, errors.New("the test has not returned the result of the call")
	case res.Return.Result.Reply != nil:
		reply, err = res.bytes(*res.Return.Result.Reply)
	}
	return res.Return.Result, reply, err
}

// callSink lets the test play a sink's receiver.
func (s *session) callSink(e connectors.Event) (*sinkv1.Answer, error) {
	request, err := s.deployed.newMessage(e.SourceKind, e.Type)
	if err != nil {
		return nil, err
	}
	if raw, ok := request.(*sinkv1.Request); ok {
		raw.Method, raw.Path, raw.Headers, raw.Body = e.Method, e.Path, e.Headers, e.Body
	} else {
		err = commandjson.Unmarshal(protojson.UnmarshalOptions{}, e.Body, request)
	}
	call := &frame{Type: "sink", Kind: e.Sink}
	if err := cmp.Or(err, call.setMessage(request)); err != nil {
		return nil, err
	}
	res, err := s.exchange(call)
	if err != nil {
		return nil, err
	}
	answer := &sinkv1.Answer{Taken: res.Status/100 == 2, Status: uint32(res.Status)}
	if res.Message == nil {
		return answer, nil
	}
	reply, err := s.deployed.decode(e.SourceKind, res)
	if err == nil {
		answer.Body, err = commandjson.Marshal(protojson.MarshalOptions{UseProtoNames: true}, reply)
	}
	return answer, err
}
