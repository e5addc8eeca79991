/*
 * A saga's direct call to a sink, for spin. README.md says what is checked. One source sends events over one
 * lane, to a receiver that cannot recognize a repetition. An event that is alone in the lane may be a direct
 * call: the source records the attempt in it, calls the receiver, and commits the result. The leader can crash
 * at any step. Every delivery stays in the network for ever, and can arrive at any time.
 *
 * Commits are atomic, and those of an earlier term are refused, as writ.pml shows. The ledger's own attempts
 * are one step here, because ledger.pml covers them.
 *
 * -D switches a safeguard off; spin must then find a violation:
 *   NO_RECORD  the event does not record the attempt before it is made
 *   NO_GUARD   the attempt's own leadership delivers the event
 *   NOT_ALONE  a call is direct although earlier events wait in its lane
 *   NO_REBASE  the lane does not begin again after a call that has ended
 *   NO_TERM    the result of an earlier term is committed
 */
#define EVENTS 3
#define TERMS 3

/* What an event records of a direct attempt. */
#define NONE 0
#define RUNNING 1
#define NO_EFFECT 2
#define IN_DOUBT 3
#define ANSWERED 4

/* The source's shard. term counts leaderships, and until is the first that may deliver a running event. */
byte term = 1, emitted, acked, base;
byte record[EVENTS + 1], until[EVENTS + 1];

/* The direct call in memory: its event, its term, and its result once it has one. */
byte calling, callTerm, result;

/* The network holds one delivery of each event, and an adversary chooses when to replace it with a newer one. */
bool sent[EVENTS + 1], sentOpens[EVENTS + 1];
byte sentRecord[EVENTS + 1];

/* The sink's applied mark, the receiver, and the answers that the saga has got. */
byte applied, effects[EVENTS + 1], latest, answers[EVENTS + 1];

inline effect(n) {
	effects[n]++;
	assert(effects[n] == 1 && n > latest);
	latest = n
}

#ifdef NOT_ALONE
#define alone true
#else
#define alone (acked == emitted)
#endif
#ifdef NO_GUARD
#define sendable(n) true
#else
#define sendable(n) (record[n] != RUNNING || term >= until[n])
#endif
#ifdef NO_TERM
#define current true
#else
#define current (callTerm == term)
#endif

/* The ledger continues from the event's record. An operator settles a call in doubt, without a repetition. */
#define deliver(n) \
	d_step { \
		sent[n] && n > applied && (n == applied + 1 || sentOpens[n]) -> \
		if \
		:: sentRecord[n] == NONE || sentRecord[n] == NO_EFFECT -> effect(n) \
		:: else \
		fi; \
		applied = n; answers[n]++; assert(answers[n] == 1) \
	}

active proctype cluster() {
	byte n;
	do
	:: d_step { emitted < EVENTS -> emitted++ }
	:: d_step {
		emitted < EVENTS && alone && calling == 0 ->
		emitted++; calling = emitted; callTerm = term; result = NONE;
#ifndef NO_RECORD
		record[emitted] = RUNNING; until[emitted] = term + 1
#endif
	}

	/* The attempt succeeds, fails, or times out with or without an effect. */
	:: d_step { calling > 0 && result == NONE && callTerm == term -> effect(calling); result = ANSWERED }
	:: d_step { calling > 0 && result == NONE && callTerm == term -> effect(calling); result = IN_DOUBT }
	:: d_step { calling > 0 && result == NONE && callTerm == term -> result = IN_DOUBT }
	:: d_step { calling > 0 && result == NONE && callTerm == term -> result = NO_EFFECT }

	/* The result ends the call, or goes to the lane. */
	:: d_step {
		calling == acked + 1 && result == ANSWERED && current ->
		acked = calling; answers[calling]++; assert(answers[calling] == 1);
#ifndef NO_REBASE
		base = calling;
#endif
		calling = 0
	}
	:: d_step { calling == acked + 1 && result != NONE && current -> record[calling] = result; calling = 0 }
	:: d_step { calling > 0 && callTerm != term -> calling = 0 }
	:: d_step { term < TERMS -> term++ }

	/* The relay. */
	:: d_step {
		acked < emitted && sendable(acked + 1) && (!sent[acked + 1] || sentRecord[acked + 1] != record[acked + 1]) ->
		n = acked + 1; sent[n] = true; sentRecord[n] = record[n]; sentOpens[n] = (base > 0 && n == base + 1); n = 0
	}
	:: deliver(1)
	:: deliver(2)
	:: deliver(3)
	:: d_step { acked < applied && acked < emitted -> acked++ }
	:: timeout -> break
	od;
	/* Every call has been answered once, and nothing waits. */
	assert(acked == EVENTS && answers[1] == 1 && answers[2] == 1 && answers[3] == 1)
}
