/*
 * The purge of a lane, for spin. README.md says what is checked. One source sends events over one
 * lane, which is purged and begins again from 1. The network keeps every message that was ever
 * sent, and may deliver it at any time, any number of times.
 *
 * An ordinal is a term and a tick; here it is one number. A pass may be abandoned at any step, as when
 * the leader changes. Commits are atomic, as writ.pml shows.
 *
 * -D switches a safeguard off; spin must then find a violation:
 *   NO_FENCE    a delivery from before the purge may begin a lane
 *   NO_OPENED   it may continue the new lane
 *   LATE_CLOSE  a late request removes the new lane's mark
 *   NO_CLOSING  a closed lane takes rows
 *   LANE_FIRST  the lane is removed before its mark
 *   FENCE_FIRST the fence is taken before the lane is read
 * -D SPLIT=1 lets the source's shard split once. Then there is one more:
 *   BY_SHARD    a fence holds for the shard that took it, not for all that share its hashes
 */
#ifndef SPLIT
#define SPLIT 0
#endif
#define EVENTS 4
#define TICKS  3

/* The source's shard, and its leader. */
byte emitted, numbered, confirmed, first; /* row n of the lane is event first + n */
bool closing;
byte tick, next, fence, seen; /* a pass reads what is confirmed, and then takes a tick as its fence */
bool removed;           /* the destination has answered this pass */
byte splitAt;           /* the first ordinal of the child, or 0 */
#define ofChild(s) (splitAt > 0 && (s) >= splitAt)

/* The network: row[e] is the lane sequence of event e, and sent[e] has a bit for each ordinal that
   a copy of it has. request[f] is the lane sequence in the request with the fence f. */
byte row[EVENTS + 1], sent[EVENTS + 1], request[TICKS + 1];

/* The destination's shard. */
byte mark, opened, shardFence[2] /* of the parent and the child */, times[EVENTS + 1];

#define higher(a, b) ((a) > (b) -> (a) : (b))
#ifdef BY_SHARD
#define fenceFor(s) shardFence[ofChild(s)]
#else
#define fenceFor(s) higher(shardFence[0], shardFence[1])
#endif
#ifdef NO_FENCE
#define begins(s) true
#else
#define begins(s) ((s) >= fenceFor(s))
#endif
#ifdef NO_OPENED
#define continues(s) true
#else
#define continues(s) ((s) >= opened)
#endif
#ifdef LATE_CLOSE
#define newer(f) false
#else
#define newer(f) (opened >= (f))
#endif
#ifdef NO_CLOSING
#define takesRows true
#else
#define takesRows (!closing)
#endif
#ifdef LANE_FIRST
#define removable closing
#else
#define removable (closing && removed)
#endif
#define admits(s) ((mark == 0 && begins(s)) || (mark > 0 && continues(s)))
#define waiting   (first + confirmed + 1)

active proctype source() {
end:	do
	:: d_step { emitted < EVENTS && takesRows -> emitted++; numbered++; row[emitted] = numbered }
	:: d_step { confirmed < numbered -> sent[waiting] = sent[waiting] | (1 << tick) }
	:: d_step { /* the answer to a delivery with the present ordinal */
		confirmed < numbered && (sent[waiting] >> tick) & 1 && admits(tick) && mark > confirmed ->
		assert(times[waiting] == 1); /* nothing is confirmed that was not applied */
		confirmed++
	}
	:: d_step { SPLIT && splitAt == 0 && tick < TICKS -> tick++; splitAt = tick; next = 0; fence = 0; removed = false }
	/* A pass begins, perhaps a new leader's. Events flow between its first two steps. */
#ifdef FENCE_FIRST
	:: d_step { tick < TICKS -> tick++; next = tick; fence = 0; removed = false }
	:: d_step { next > 0 -> seen = confirmed; fence = next; next = 0 }
#else
	:: d_step { tick < TICKS -> seen = confirmed; next = tick + 1; fence = 0; removed = false }
	:: d_step { next > 0 -> tick = next; fence = next; next = 0 }
#endif
	:: d_step { fence > 0 && numbered > 0 && seen == confirmed && confirmed == numbered -> closing = true }
	:: d_step { fence > 0 && closing -> request[fence] = confirmed }
	:: d_step { fence > 0 && request[fence] > 0 && (mark == 0 || newer(fence)) -> removed = true }
	:: d_step {
		removable ->
		assert(confirmed == numbered); /* no event goes with the lane */
		first = emitted; numbered = 0; confirmed = 0; closing = false; next = 0; fence = 0; seen = 0; removed = false
	}
	od
}

active proctype destination() {
	byte e, s;
end:	do
	:: atomic {
		select(e : 1 .. EVENTS); select(s : 0 .. TICKS);
		if
		:: (sent[e] >> s) & 1 && admits(s) && row[e] == mark + 1 ->
			times[e]++;
			assert(times[e] == 1); /* no event takes effect twice */
			opened = (mark == 0 && fenceFor(s) > 0 -> s : opened);
			mark++
		:: else
		fi;
		e = 0; s = 0
	}
	:: atomic {
		select(s : 1 .. TICKS);
		if
		:: request[s] > 0 && mark == request[s] && !newer(s) ->
			assert(closing); /* an open lane keeps its mark */
			mark = 0; opened = 0;
			shardFence[ofChild(s)] = higher(s, shardFence[ofChild(s)])
		:: else
		fi;
		s = 0
	}
	od
}
