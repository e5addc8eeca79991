/*
 * The removal of an idle lane, for spin. README.md says what is checked. One source sends events
 * over one lane. The source removes the lane whenever it is drained, and the destination removes its
 * mark after the source has told it so. The network keeps every message that was ever sent, and may
 * deliver it at any time, any number of times. There is no clock: a lane is always idle enough.
 *
 * An ordinal is a term and a tick; here it is one number. Commits are atomic, as writ.pml shows, and
 * purge.pml shows that fences survive a split.
 *
 * -D switches a safeguard off; spin must then find a violation:
 *   NO_FENCE    a delivery from before the removal may open a lane
 *   RESTART     a lane that opens again is numbered from 1
 *   NO_OPENS    any event may jump over a gap, not only the first of a lane
 *   UNDRAINED   a lane is removed while events wait in it
 *   NO_QUESTION a mark is removed although its lane exists
 *   FENCE_FIRST the fence is taken before the lane is read, as by a deposed leader
 *   MOVED_MARK  a mark is removed although it has moved since the question
 */
#define EVENTS 3
#define TICKS  2

/* The source's shard. sequence counts the entity's events in all its lanes. */
byte emitted, acked, sequence, last, tick, early;
bool exists;

/* The network. Event e has the position row[e], and sent[e] has a bit for each ordinal that a copy of
   it has. asked has a bit for each position that the destination has asked about, and answer[f] is
   the position in the answer with the fence f. */
byte row[EVENTS + 1], sent[EVENTS + 1], asked, answer[TICKS + 1];
bool opens[EVENTS + 1];

/* The destination's shard. A mark of 0 is absent. */
byte mark, fence, applied;

#ifdef NO_FENCE
#define admits(s) true
#else
#define admits(s) (mark > 0 || (s) >= fence)
#endif
#ifdef NO_OPENS
#define follows(e) (row[e] > mark)
#else
#define follows(e) (row[e] == mark + 1 || (opens[e] && row[e] > mark))
#endif
#ifdef RESTART
#define opening 1
#else
#define opening sequence
#endif
#ifdef UNDRAINED
#define drained true
#else
#define drained (acked == emitted)
#endif
#ifdef NO_QUESTION
#define gone true
#else
#define gone (!exists)
#endif
#ifdef MOVED_MARK
#define unmoved(f) true
#else
#define unmoved(f) (mark == answer[f])
#endif

active proctype source() {
	byte e;
end:	do
	/* The activation continues from the number that it remembers, even if the lane was removed. */
	:: d_step { emitted < EVENTS -> emitted++; sequence++; last++; row[emitted] = last; opens[emitted] = !exists; exists = true }
	/* It finds no lane in the store. */
	:: d_step { emitted < EVENTS && !exists -> emitted++; sequence++; last = opening; row[emitted] = last; opens[emitted] = true; exists = true }
	:: d_step { sequence == emitted -> sequence++ } /* an event to another entity */
	:: atomic { exists && acked < emitted -> select(e : acked + 1 .. emitted); sent[e] = sent[e] | (1 << tick); e = 0 }
	:: d_step { /* the answer to a delivery */
		exists && acked < emitted && sent[acked + 1] > 0 && mark >= row[acked + 1] ->
		acked++;
		assert(acked <= applied) /* nothing is acknowledged that was not applied */
	}
	:: d_step { exists && drained -> assert(acked == emitted); exists = false }
#ifdef FENCE_FIRST
	:: d_step { tick < TICKS && early == 0 -> tick++; early = tick }
	:: atomic { early > 0 && gone -> select(e : 1 .. EVENTS + 1); answer[early] = ((asked >> e) & 1 -> e : 0); early = 0; e = 0 }
#else
	/* The lane is read in one step and the fence is taken in a later one. */
	:: atomic { tick < TICKS && early == 0 && gone -> select(e : 1 .. EVENTS + 1); early = ((asked >> e) & 1 -> e : 0); e = 0 }
	:: d_step { early > 0 -> tick++; answer[tick] = early; early = 0 }
#endif
	od
}

active proctype destination() {
	byte e, s;
end:	do
	:: atomic {
		select(e : 1 .. EVENTS); select(s : 0 .. TICKS);
		if
		:: (sent[e] >> s) & 1 && admits(s) && follows(e) ->
			assert(e == applied + 1); /* events take effect once, and in order */
			applied++; mark = row[e]
		:: else
		fi;
		/* The next event is never mistaken for a duplicate, or for one beyond a gap. */
		assert(applied == emitted || follows(applied + 1));
		e = 0; s = 0
	}
	:: d_step { mark > 0 -> asked = asked | (1 << mark) }
	:: atomic {
		select(s : 1 .. TICKS);
		if
		:: answer[s] > 0 && mark > 0 && unmoved(s) -> mark = 0; fence = (s > fence -> s : fence)
		:: else
		fi;
		s = 0
	}
	od
}
