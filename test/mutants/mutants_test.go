//go:build mutants

package mutants

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"writ/internal/mutant"
)

// hunt is a safeguard and the tests that must notice its absence.
type hunt struct {
	safeguard mutant.Safeguard
	directory string // of the package
	tests     string // pattern
}

var hunts = []hunt{
	{mutant.Term, "persistence", "TestCommitRefused"},
	{mutant.Version, "persistence", "TestCommitRefused"},
	{mutant.Lane, "persistence", "TestCommitRefused"},
	{mutant.Applied, "persistence", "TestCommitRefused"},
	{mutant.Key, "persistence", "TestCommitRefused"},
	{mutant.MonotonicTime, "persistence", "TestLogTimeNeverFalls"},
	{mutant.IndexWithContent, "persistence", "TestAFailedFlushLeavesFileAndIndexTogether"},
	{mutant.DropAtRestore, "persistence", "TestReplace$"},
	{mutant.BackupFailover, "internal/backup", "TestBackupLeavesANodeThatIsCutOff"},
	{mutant.Mirror, "persistence", "TestCompactionBesideFlushes"},
	{mutant.SealedRecord, "persistence", "TestSealedStoreRefuses"},
	{mutant.SealedRead, "persistence", "TestSealedStoreRefuses"},
	{mutant.SealedTime, "persistence", "TestSealedStoreRefuses"},
	{mutant.SplitKeys, "persistence", "TestHalvingLaw/seed[0-3]$"},
	{mutant.SplitMarks, "persistence", "TestHalvingLaw/seed[0-3]$"},
	{mutant.SplitExpiry, "persistence", "TestHalvingLaw/seed[0-3]$"},
	{mutant.SplitFences, "persistence", "TestPurgesAcrossASplit"},
	{mutant.SealedBarrier, "persistence/replica", "TestBarrierBehindTheSeal"},
	{mutant.BornOnce, "persistence/replica", "TestChildIsBornOnce"},
	{mutant.Checksum, "persistence", "TestNoAnswerFromDamagedData"},
	{mutant.WholeKey, "persistence", "TestKeysWithTheSameHash"},
	{mutant.CompleteRevision, "internal/journal", "TestFormerRevisionServes"},
	{mutant.ReplayDelivered, "internal/journal", "TestFormerRevisionServes"},
	{mutant.OwnRevision, "internal/journal", "TestFeedsUnderChangingLeaders"},
	{mutant.FeedOrder, "internal/journal", "TestFeedsUnderChangingLeaders"},
	{mutant.ReplacedRevision, "internal/journal", "TestFeedsUnderChangingLeaders"},
	{mutant.RetentionWaits, "internal/journal", "TestRetentionWaits"},
	{mutant.LossReported, "internal/journal", "TestRebuildThatLacksEntries"},
	{mutant.JournalStamp, "internal/journal", "TestCursors"},
	{mutant.Fence, "actors", "TestPurge"},
	{mutant.LateClose, "actors", "TestPurge"},
	{mutant.MarkBeforeLane, "actors", "TestPurge"},
	{mutant.SequenceFloor, "actors", "TestPurge"},
	{mutant.CursorAcrossSplit, "internal/api/query", "TestStoredCursorsHoldAcrossSplits"},
	{mutant.ParentTail, "cmd/node/cli", "TestBackupWhileShardsSplit"},
	{mutant.ChildBeatsParent, "cmd/node/cli", "TestRecoveryAcrossASplit"},
	{mutant.CutCauses, "internal/backup", "TestCutLacksNoCause"},
	{mutant.ElectionBackoff, "persistence/consensus", "TestSlowDiskDoesNotPreventAnElection"},
	{mutant.ElectionBackoff, "test/sim", "TestProgressDuringFaults"},
	{mutant.Tunnel, "test/sim", "TestProgressDuringFaults"},
	{mutant.DrainToAny, "sharding/cluster", "TestDrainWithoutThePreferredLeader"},
	{mutant.FollowerLog, "persistence/replica", "TestFollowerOnASlowLinkNeedsOneSnapshot"},
	{mutant.Sync, "persistence/replica", "TestAcknowledgedEntriesSurviveAPowerCut"},
	{mutant.LogFloor, "persistence/replica", "TestCutAtTheBeginningStopsAtTheFloor"},
	{mutant.TermStart, "persistence/replica", "TestLeadershipBeginsAfterCommittedEntries"},
	{mutant.ActiveFormat, "persistence/replica", "TestEntriesAreOfTheActiveFormat"},
	{mutant.SendBeforeMark, "actors", "TestTroubleCountsNoAttempt"},
	{mutant.Attempt, "actors", "TestPoisonAmongGoodLanes"},
	{mutant.SkipThere, "actors", "TestSkipBeforeTheCopyComes"},
	{mutant.AnswerPerLane, "actors", "TestBatchBreaksOff"},
	{mutant.OutdatedAnswer, "actors", "TestChangeInTheMiddleOfABatch"},
	{mutant.OutputGate, "actors", "TestLeadershipLostInFlight|TestFailedRecord"},
	{mutant.InFlightKey, "actors", "TestOneKeyAtOnce|TestInFlight"},
	{mutant.PendingKey, "actors", "TestReplyOutlivesItsLeader"},
	{mutant.ClosingKey, "actors", "TestReplyWhileItsCommitsAreInFlight"},
	{mutant.SameDeferral, "actors", "TestReplyToAKeyThatIsUsedAgain"},
	{mutant.RepliesEndWithEntity, "actors", "TestRepliesEndWithTheirEntity"},
	{mutant.PendingKeyCheck, "persistence", "TestPendingKeysRefused"},
	{mutant.ReadBarrier, "actors", "TestRead$"},
	{mutant.CallBeforeMark, "actors", "TestSinkMarksOnlyWhatWasTaken"},
	{mutant.FormerID, "actors/sink", "TestIDsAcrossRestores"},
	{mutant.DoubtAfterRestore, "actors/sink", "TestCallsAfterARestore"},
	{mutant.StableKey, "actors", "TestSameCauseSameKey"},
	{mutant.DoubtByCause, "actors", "TestTimersAfterARestore"},
	{mutant.HeldTimers, "actors", "TestTimersAfterARestore"},
	{mutant.Uncommitted, "persistence/replica", "TestSalvageMarksWhatMayBeUncommitted"},
	{mutant.Replaced, "sharding/cluster", "TestReplacedNodeDoesNotStartAgain"},
	{mutant.StableID, "actors", "TestSinkChargesOnce"},
	{mutant.KeyWindow, "actors", "TestSinkParksWhatItCannotRepeat"},
	{mutant.LastingStop, "actors/source", "TestStopOutlastsItsCause"},
	{mutant.SinkEventID, "actors/source", "TestEventThatASinkWroteTwiceIsExecutedOnce"},
	{mutant.RouteKey, "actors/source", "TestLocationsAndConditions"},
	{mutant.RouteCondition, "actors/source", "TestLocationsAndConditions"},
	{mutant.PlainKey, "actors/source", "TestTranslate"},
	{mutant.RecordType, "actors/source", "TestTranslate"},
	{mutant.NullField, "actors/source", "TestTranslate"},
	{mutant.AddedField, "actors/source", "TestTranslate"},
	{mutant.ResolvedProblem, "actors/source", "TestExecutedWebhookIsNoOpenProblem"},
	{mutant.ExecutedWebhook, "actors/source", "TestExecutedWebhookIsNoOpenProblem"},
	{mutant.DeclinedStatus, "actors/sink", "TestDefinitionsAcrossTheUpgrade"},
	{mutant.FirstConflict, "actors/sink", "TestConflictIsUnknownOnlyAfterAnAttemptInDoubt"},
	{mutant.MailRepeats, "actors/sink", "TestMailIsRepeatedAFewTimes"},
	{mutant.ResumeFence, "actors/sink", "TestCommandDuringThePause"},
	{mutant.MailDecline, "connectors/mail", "TestOnlyTheRecipientOrTheSizeDeclines"},
	{mutant.DrainMove, "sharding/cluster", "TestDrainOfAllNodesOfAShard"},
	{mutant.TokenTenant, "cmd/node/cli", "TestSubcommandsUseTheTokensTenant"},
	{mutant.NamedTenant, "cmd/node/cli", "TestSubcommandsUseTheTokensTenant"},
	{mutant.OlderBackup, "cmd/node/cli", "TestDamagedBackupIsStillUseful"},
	{mutant.ForcedLanes, "cmd/node/cli", "TestBackupOfLanesThatDisagree"},
}

// longHunts need a real server, another large test binary or much time. They run with WRIT_LONG=1.
var longHunts = []hunt{
	{mutant.CommitOrder, "connectors/postgres", "TestOutbox/row_lock"},
	{mutant.Continuity, "connectors/postgres", "TestOutbox/failover"},
	{mutant.Continuity, "connectors/postgres", "TestOutbox/replaced_server"},
	{mutant.RowSecurity, "connectors/postgres", "TestOutbox/row_security"},
	{mutant.RestoredRows, "connectors/postgres", "TestOutbox/restored_dump"},
	{mutant.StoredDuplicate, "test/connectors", "TestNATSDuplicateThatIsNotStored"},
	{mutant.RedisPermission, "test/connectors", "TestRedisPermissions"},
	{mutant.ReceiverFence, "test/connectors", "TestRedisRefusesReplacedClusters"},
	{mutant.PaymentStatus, "examples/checkout", "TestTheBodyDecidesWhetherAnOrderIsPaid"},
	{mutant.JoinedKey, "internal/api/gateway", "TestSubmitForm"},
	{mutant.DrainReason, "internal/admin/client", "TestDrainSaysWhyItCannotFinish"},
	{mutant.LanesWarning, "cmd/node/cli", "TestBackupOfLanesThatDisagree"},
	{mutant.ReadyWithoutMajority, "cmd/node/cli", "TestNodeStaysReadyBesideAShardWithoutMajority"},
}

// worlds are the safeguards without which the simulation fails, and the number of
// seeds among which some do. The others stand behind another safeguard that holds.
var worlds = []struct {
	safeguard mutant.Safeguard
	seeds     int
}{
	{mutant.Version, 100},
	{mutant.SendBeforeMark, 100},
	{mutant.OutputGate, 100},
	{mutant.PendingKey, 20},
	{mutant.TermStart, 200},
	{mutant.ReadBarrier, 1000},
	{mutant.IndexWithContent, 200},
	{mutant.DropAtRestore, 400},
	{mutant.Sync, 800},
	{mutant.LogFloor, 200},
	{mutant.Term, 1000},
}

// timeout bounds one run without a safeguard: a test that hangs then has noticed, but
// says less than one that fails. With all safeguards it must pass, on any machine.
const (
	timeout         = 20 * time.Second
	baselineTimeout = 2 * time.Minute
)

// repeats is how often a seed that has failed is run again: it must be possible to reproduce
// the failure. Some seeds have several histories; TestSeedsRepeat of test/sim bounds their share.
const repeats = 20

// Half a minute of this is waiting for tests that hang without their safeguard, so all
// run beside each other.
func TestEverySafeguardIsMissedWhenItIsOff(t *testing.T) {
	t.Parallel()
	known, chosen := slices.Concat(hunts, longHunts), regexp.MustCompile(os.Getenv("MUTANTS"))
	in := map[string][]hunt{}
	for i, h := range known {
		switch {
		case !chosen.MatchString(string(h.safeguard)):
		case i >= len(hunts) && os.Getenv("WRIT_LONG") == "":
			t.Logf("without the %s: runs with WRIT_LONG=1 only", h.safeguard)
		default:
			in[h.directory] = append(in[h.directory], h)
		}
	}
	if len(in) == 0 {
		t.Errorf("MUTANTS=%s leaves nothing to run", chosen)
	}
	for _, s := range mutant.All() {
		if !slices.ContainsFunc(known, func(h hunt) bool { return h.safeguard == s }) {
			t.Errorf("nothing is said to notice when the %s is off", s)
		}
	}
	for directory, hunts := range in {
		t.Run(directory, func(t *testing.T) {
			t.Parallel()
			binary := build(t, directory)
			var all []string
			for _, h := range hunts {
				all = append(all, h.tests)
			}
			// A test that fails in any case notices nothing.
			if output, err := run(t, binary, directory, strings.Join(all, "|"), "", baselineTimeout); err != nil {
				t.Fatalf("%s must pass with all safeguards: %v\n%s", directory, err, output)
			}
			for _, h := range hunts {
				t.Run(strings.ReplaceAll(string(h.safeguard), " ", "-"), func(t *testing.T) {
					t.Parallel()
					h.missed(t, binary)
				})
			}
		})
	}
}

// missed runs the tests without the safeguard: one must fail.
func (h hunt) missed(t *testing.T, binary string) {
	t.Helper()
	output, err := run(t, binary, h.directory, h.tests, h.safeguard, timeout)
	caught := failures(output)
	switch {
	case err == nil && strings.Contains(output, "--- SKIP"):
		t.Errorf("the test that must notice that the %s is off was skipped: %s", h.safeguard, lastWords(output))
	case err == nil:
		t.Errorf("nobody has noticed that the %s is off", h.safeguard)
	case len(caught) == 0:
		t.Errorf("no test has failed, but: %v\n%s", err, output)
	default:
		t.Logf("without the %s: caught by %s in %s: %s", h.safeguard, strings.Join(caught, ", "), h.directory, lastWords(output))
	}
}

// The simulation notices too, and the seed that did fails again. That
// takes thousands of worlds, and shows what the simulation is worth, not whether the
// safeguards hold: it runs with WRIT_LONG=1.
func TestSimulationMissesSafeguards(t *testing.T) {
	if os.Getenv("WRIT_LONG") == "" {
		t.Skip("SKIP: runs with WRIT_LONG=1 only")
	}
	binary := build(t, "test/sim")
	if output, err := simulate(t, binary, "", "SIM_SEEDS=40"); err != nil {
		t.Fatalf("worlds must pass with all safeguards: %v\n%s", err, output)
	}
	for _, w := range worlds {
		if !regexp.MustCompile(os.Getenv("MUTANTS")).MatchString(string(w.safeguard)) {
			continue
		}
		t.Run(strings.ReplaceAll(string(w.safeguard), " ", "-"), func(t *testing.T) {
			output, err := simulate(t, binary, w.safeguard, fmt.Sprint("SIM_SEEDS=", w.seeds))
			failed := failedSeed.FindStringSubmatch(output)
			switch {
			case err == nil:
				t.Fatalf("%d seeds pass without the %s", w.seeds, w.safeguard)
			case failed == nil:
				t.Fatalf("no seed had failed without the %s when the simulation ended: %v\n%s", w.safeguard, err, output)
			}
			seed := failed[1]
			again, _ := simulate(t, binary, w.safeguard, "SIM_SEED="+seed, fmt.Sprint("SIM_COUNT=", repeats))
			times := strings.Count(again, "--- FAIL: TestSeeds/seeds/"+seed)
			if times == 0 {
				t.Errorf("seed %s fails without the %s, but none of %d more runs of it does", seed, w.safeguard, repeats)
			}
			t.Logf("without the %s: seed %s fails, and again in %d of %d runs; %s", w.safeguard, seed, times, repeats, reason(output, seed))
		})
	}
}

var failedSeed = regexp.MustCompile(`again: SIM_SEED=(\d+)`)

// reason is the first thing that was wrong in a world.
func reason(output, seed string) string {
	return regexp.MustCompile(`seed ` + seed + ` at [^\n]{0,160}`).FindString(output)
}

// simulate runs worlds until one fails.
func simulate(t *testing.T, binary string, off mutant.Safeguard, env ...string) (string, error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 8*time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, binary, "-test.run", "^TestSeeds$", "-test.failfast")
	cmd.Dir = filepath.Join("..", "sim")
	cmd.Env = append(append(os.Environ(), mutant.Variable+"="+string(off)), env...)
	output, err := cmd.CombinedOutput()
	return string(output), err
}

// build makes the test binary of a package; the mutant is chosen when it runs.
func build(t *testing.T, directory string) string {
	t.Helper()
	to := filepath.Join(t.TempDir(), "tests")
	args := []string{"test", "-c", "-tags", "mutants", "-o", to}
	if directory == "examples/checkout" {
		args = append(args, "-overlay", checkoutOverlay(t))
	}
	cmd := exec.CommandContext(t.Context(), "go", append(args, "./"+directory)...)
	cmd.Dir = filepath.Join("..", "..")
	if output, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("build tests of %s: %v\n%s", directory, err, output)
	}
	return to
}

// checkoutOverlay adds the example's switch for one build. Users copy examples, so their source
// cannot import an internal package.
func checkoutOverlay(t *testing.T) string {
	t.Helper()
	const file, function = "examples/checkout/kinds.go", "func paymentStatus(answer *sinkv1.Answer) string {"
	text, err := os.ReadFile(filepath.Join("..", "..", file))
	if err != nil {
		t.Fatal(err)
	}
	patch := strings.NewReplacer("import (", `import ("writ/internal/mutant"`,
		function, function+`if answer.GetTaken() && mutant.Off(mutant.PaymentStatus) { return "succeeded" }`)
	patched, overlay := filepath.Join(t.TempDir(), "kinds.go"), filepath.Join(t.TempDir(), "overlay.json")
	if err := errors.Join(os.WriteFile(patched, []byte(patch.Replace(string(text))), 0o600),
		os.WriteFile(overlay, fmt.Appendf(nil, `{"Replace": {%q: %q}}`, file, patched), 0o600)); err != nil {
		t.Fatal(err)
	}
	return overlay
}

func run(t *testing.T, binary, directory, tests string, off mutant.Safeguard, limit time.Duration) (string, error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 2*limit)
	defer cancel()
	pattern := "^" + strings.ReplaceAll(tests, "|", "|^") // in parentheses, "/" would not name a subtest
	cmd := exec.CommandContext(ctx, binary, "-test.run", pattern, "-test.timeout", limit.String(), "-test.v")
	cmd.Dir = filepath.Join("..", "..", directory)
	cmd.Env = append(os.Environ(), mutant.Variable+"="+string(off))
	var output bytes.Buffer
	cmd.Stdout, cmd.Stderr = &output, &output
	err := cmd.Run()
	if err == nil && !strings.Contains(output.String(), "--- PASS") {
		err = errors.New("no test has run")
	}
	return output.String(), err
}

var message = regexp.MustCompile(`\w+_test\.go:\d+: .{0,160}|panic: .{0,160}`)

// lastWords lets a reader see whether a test has failed for the right reason, or only ran out of time.
func lastWords(output string) (last string) {
	for _, last = range message.FindAllString(output, -1) {
		if strings.HasPrefix(last, "panic: ") {
			break
		}
	}
	return last
}

var failed = regexp.MustCompile(`(?m)^--- FAIL: (\w+)|^panic: test timed out|^\s+(Test\w+) \(`)

// failures are the names of the tests that failed, or that were running when the
// time was over.
func failures(output string) (names []string) {
	for _, m := range failed.FindAllStringSubmatch(output, -1) {
		if name := m[1] + m[2]; name != "" && !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	return names
}
