package slowness

import (
	"slices"
	"strings"
	"testing"
	"time"
)

func TestNodeThatLosesLargePacketsLeadsNothing(t *testing.T) {
	detectors := make([]Detector, 3)
	detectors[0].KeepLeaderships = true
	const repaired = 300
	statuses := observe(detectors, repaired+int(2*firstHold/Interval), func(node, second int, _ *Vitals) {
		switch {
		case second == 0 && node > 0: // only the others notice
			detectors[node].NoteLargePacketLoss([]string{"0"})
		case second == repaired-1 && !slices.Equal(detectors[0].LargePacketLoss(), []string{"1", "2"}):
			t.Errorf("the lossy links are %v", detectors[0].LargePacketLoss())
		case second == repaired:
			detectors[node].NoteLargePacketLoss(nil)
		}
	})
	if slices.ContainsFunc(statuses[0][2:repaired], func(s Status) bool { return !s.HandsOver || !strings.Contains(s.Reason, "MTU") }) {
		t.Error("the node may lead while the fault lasts")
	}
	if slices.ContainsFunc(statuses[1], func(s Status) bool { return s.HandsOver }) || detectors[0].Status().HandsOver {
		t.Error("a healthy node may not lead")
	}
}

func TestMessageOfVersion011IsHeard(t *testing.T) {
	var sender, receiver Detector
	message := sender.Observe(time.Now(), Vitals{Saturated: true}, map[string]time.Duration{"b": 0})["b"]
	receiver.Hear(time.Now(), "a", message[:len(message)-1])
	receiver.Observe(time.Now(), Vitals{}, map[string]time.Duration{"a": 0})
	if !receiver.Status().PeerSaturated || len(receiver.LargePacketLoss()) > 0 {
		t.Errorf("got %+v", receiver.Status())
	}
}
