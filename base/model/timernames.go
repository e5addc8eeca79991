package model

import (
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"strings"
)

// SchedulePrefix is the name prefix reserved for the timers that entity.Singleton
// sets.
const SchedulePrefix = "writ.schedule/"

const (
	// ReplyPrefix is the name prefix of the timers that hold pending replies.
	ReplyPrefix = "writ.reply/"
	// ReplyTimerLength is the length of the name of a timer that holds a pending reply.
	ReplyTimerLength = len(ReplyPrefix) + 2*replyHashBytes

	replyHashBytes = 16
)

const (
	// OpenSagaPrefix and a saga's id name the timer of an open saga.
	OpenSagaPrefix = "writ.saga/"
	// EndedSagaPrefix replaces it at the end, so that an entity finds its open sagas without reading the ended ones.
	EndedSagaPrefix = "writ.ended/"
	// SagaIDLength is the length of a saga's id.
	SagaIDLength = 20
	// RequestPrefix and a version of the entity name the timer of a postponed request.
	RequestPrefix = "writ.request/"
	// ClaimPrefix and a hash of a call's key, of the length of a saga's id, name the timer of a claim.
	ClaimPrefix = "writ.claim/"
)

// ReplyTimer returns the name of the timer that holds the pending reply for a key. These names are stored, so
// the hash must never change.
func ReplyTimer(commandType, key string) string {
	sum := sha256.Sum256(append(append(binary.AppendUvarint(nil, uint64(len(commandType))), commandType...), key...))
	return ReplyPrefix + hex.EncodeToString(sum[:replyHashBytes])
}

// IsReplyTimer reports whether a timer holds a pending reply.
func IsReplyTimer(name string) bool {
	return len(name) == ReplyTimerLength && strings.HasPrefix(name, ReplyPrefix)
}
