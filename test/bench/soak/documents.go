package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"writ/actors/client"
	"writ/actors/entity"
	"writ/base/model"
	recordv1 "writ/proto/writ/record/v1"
	"writ/sharding"
)

// documentBytes is the size of a document's state. storedBytes is roughly what a document takes in a shard
// file, with its id, its remembered command and the free space in its pages.
const (
	documentBytes = 1000
	storedBytes   = 2200
)

type text = wrapperspb.StringValue

// documentKind returns a kind whose command replaces its state, and answers with the new length.
func documentKind() entity.Definer {
	k := entity.NewKind[*text]("document")
	entity.Handle(k, func(_ *entity.Context, state, next *text) (*count, error) {
		state.Value = next.GetValue()
		return &count{Value: int64(len(state.GetValue()))}, nil
	})
	return k
}

// document returns the name, the idempotency key and the state of document i. The ids ascend, which makes the
// files cheap to fill. The state is random hexadecimal text, which compresses to about half.
func document(i int) (ref entity.Ref, key string, state *text) {
	random, body := rand.NewPCG(uint64(i), 0), make([]byte, 0, documentBytes+16)
	for len(body) < documentBytes {
		body = strconv.AppendUint(body, random.Uint64(), 16)
	}
	return documentRef(i), fmt.Sprintf("%016x%010d", random.Uint64(), i), &text{Value: string(body[:documentBytes])}
}

func documentRef(i int) entity.Ref {
	return entity.Ref{Tenant: "default", Kind: "document", ID: fmt.Sprintf("d%010d", i)}
}

// writeDocuments returns a writer of so many documents, each with the command that created it.
func writeDocuments(documents, shards int) shardWriter {
	owned, now := make([][]int, shards), time.Now()
	for i := range documents {
		shard := sharding.Locate(uint32(shards), documentRef(i))
		owned[shard] = append(owned[shard], i)
	}
	return func(ctx context.Context, shard int, path string) error {
		return applyCommits(ctx, path, len(owned[shard]), func(i int, logTime int64) (*recordv1.Commit, error) {
			ref, key, state := document(owned[shard][i])
			stored, stateErr := payloadOf(state)
			reply, replyErr := payloadOf(&count{Value: documentBytes})
			return &recordv1.Commit{
				Entity: model.RecordRef(ref), Mutations: []*recordv1.Mutation{{Bucket: recordv1.Bucket_STATE, Value: stored}},
				Key: &recordv1.Key{
					CommandType: stored.GetType(), Key: []byte(key), AcceptedAt: now.UnixNano(), ExpiresAt: logTime + int64(window),
					FingerprintAlgorithm: model.FingerprintAlgorithm, Fingerprint: model.Fingerprints(state),
				},
				Outcome: &recordv1.Outcome{Decision: recordv1.Outcome_EXECUTED, Reply: reply, Version: 1},
			}, errors.Join(stateErr, replyErr)
		})
	}
}

func payloadOf(m proto.Message) (*recordv1.Payload, error) {
	data, err := proto.Marshal(m)
	return &recordv1.Payload{Type: string(proto.MessageName(m)), Data: data}, err
}

// checkDocuments reads a thousand documents and retries their commands, which must be replayed. It then
// creates one more, to show that the cluster accepts commands.
func (n *node) checkDocuments(ctx context.Context, documents int) (err error) {
	cl, err := n.client()
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, cl.Close()) }()
	for i := 0; i < documents; i += documents/1000 + 1 {
		ref, key, want := document(i)
		got, err := cl.Read(ctx, ref.Kind, ref.ID, client.ReadOptions{})
		if err != nil {
			return err
		}
		out, err := cl.Submit(ctx, ref.Kind, ref.ID, key, want, client.SubmitOptions{})
		if err != nil {
			return err
		}
		if equal := proto.Equal(got.State, want); !equal || !out.Replayed {
			return fmt.Errorf("document %s: its state is the original: %t, its command is replayed: %t", ref.ID, equal, out.Replayed)
		}
	}
	ref, key, state := document(documents)
	_, err = cl.Submit(ctx, ref.Kind, ref.ID, key, state, client.SubmitOptions{})
	return err
}
