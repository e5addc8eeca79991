package audit

import (
	"bytes"
	"strings"

	"writ/persistence/internal/codec"
)

// finished checks that the index of finished work has the digest of each timeline and claim, and nothing else. Their
// removal relies on that. It compares hashes, and looks up the keys only to name a difference.
func (a *auditor) finished() error {
	var difference uint64
	err := a.every(codec.FinishedBucket, func(key string, value []byte) error {
		if strings.HasPrefix(key, codec.TimerDuePrefix) {
			difference += codec.PairHash(a.digest, codec.FinishedBucket, key, value)
		} else {
			due, digest := a.indexEntryOf(key, value)
			difference -= codec.PairHash(a.digest, codec.FinishedBucket, due, digest)
		}
		return nil
	})
	if err != nil || difference == 0 {
		return err
	}
	return a.Each(codec.FinishedBucket, "", a.lookUpFinished)
}

func (a *auditor) indexEntryOf(key string, value []byte) (due string, digest []byte) {
	due, _ = codec.TimerDueKey(key, value)
	return due, codec.DigestOf(value, codec.PairHash(a.digest, codec.FinishedBucket, key, value)).Encode()
}

func (a *auditor) lookUpFinished(key string, value []byte) error {
	if !strings.HasPrefix(key, codec.TimerDuePrefix) {
		if due, digest := a.indexEntryOf(key, value); !bytes.Equal(a.Get(codec.FinishedBucket, due).Value, digest) {
			a.find("timeline or claim %q does not match the index of times", key)
		}
		return nil
	}
	timer := key[min(len(key), 1+codec.NumberSize):]
	if due, _ := codec.TimerDueKey(timer, a.Get(codec.FinishedBucket, timer).Value); due != key {
		a.find("the index of times has %q, which is not the time of a timeline or claim", key)
	}
	return nil
}
