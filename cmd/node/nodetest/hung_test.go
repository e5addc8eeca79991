package nodetest_test

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"writ/actors/worker"
	"writ/base/problem"
	"writ/test/helpers/virtual"
)

const timesOut = `"key_window": "24h", "timeout": "2s"`

// hangsOnce is a vendor whose first attempt ends only when it is unwanted. The others work for the given time.
func hangsOnce(work string) vendor {
	return func(call worker.SinkCall, _ string) (string, error) {
		if call.Attempt > 1 {
			return sleeps(call, work)
		}
		<-call.Unwanted
		return "", errors.New("stopped")
	}
}

func TestAHungJobLeavesPlacesForOthers(t *testing.T) {
	restart := func(m *market) {
		m.Kill("n1")
		m.Restart("n1")
	}
	for name, c := range map[string]struct {
		limit, runs int
		disturb     func(*market)
	}{
		"no spare place":             {2, 1, func(*market) {}},
		"many places":                {9, 2, func(*market) {}},
		"no spare place, restarting": {2, 1, restart},
		"many places, restarting":    {9, 2, restart},
		"no spare place, splitting":  {2, 1, (*market).beginSplit},
		"many places, splitting":     {9, 2, (*market).beginSplit},
	} {
		virtual.Run(t, name, func(t *testing.T) {
			m := startMarket(t, 1, timesOut, sleeps)
			m.app.Functions[0] = m.app.Functions[0].Limit(c.limit)
			m.startWorker("w1")
			m.buy("slow", "170s")
			<-time.After(75 * time.Second)
			m.wantStatus(problem.FunctionsHung, true)
			c.disturb(m)
			<-time.After(85 * time.Second)
			m.buy("other", "1s")
			<-time.After(2 * time.Second)
			m.want("other", "paid", 1)
			m.want("slow", "", c.runs)
			m.wantStatus(problem.FunctionsHung, true)
			<-time.After(20 * time.Second)
			m.want("slow", "paid", c.runs)
		})
	}
}

func TestAnOverdueFunctionIsUnwantedOnceItsCallHasEnded(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		m := startMarket(t, 1, timesOut, hangsOnce("20s"))
		m.app.Functions[0] = m.app.Functions[0].Limit(3)
		m.startWorker("w1")
		m.buy("a", "")
		began := time.Now()
		<-time.After(time.Second)
		select {
		case <-m.runs("a")[0].Unwanted:
		case <-time.After(2 * time.Minute):
		}
		if after := time.Since(began); after < 82*time.Second || after > 90*time.Second {
			t.Errorf("the first attempt was wanted for %v, but its repetition ended after about 82 s", after)
		}
		<-time.After(5 * time.Second)
		m.want("a", "paid", 2)
		m.wantStatus(problem.FunctionsHung, false)
	})
}

func TestAHungJobParksAtTheEndOfItsKeyWindow(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		m := startMarket(t, 1, `"key_window": "1m", "timeout": "2s"`, sleeps)
		m.app.Functions[0] = m.app.Functions[0].Limit(2)
		m.startWorker("w1")
		m.buy("a", "80s")
		<-time.After(70 * time.Second)
		m.wantStatus(problem.CallsUnknown, true)
		<-time.After(15 * time.Second)
		m.want("a", "paid", 1)
	})
}

func TestABacklogDoesNotDelayTheRepetitionOfAStalledCall(t *testing.T) {
	for _, nodes := range []int{1, 3} {
		virtual.Run(t, fmt.Sprint(nodes), func(t *testing.T) {
			m := startMarket(t, nodes, timesOut, func(call worker.SinkCall, request string) (string, error) {
				if call.ID == "stalled" {
					return hangsOnce("1s")(call, request)
				}
				return sleeps(call, request)
			})
			m.app.Functions[0] = m.app.Functions[0].Limit(8)
			m.startWorker("w1")
			m.buy("stalled", "")
			for n := range 450 {
				m.buy(fmt.Sprint("job", n), fmt.Sprint(1700+n%200, "ms"))
			}
			<-time.After(85 * time.Second)
			m.want("stalled", "paid", 2)
			m.mu.Lock()
			defer m.mu.Unlock()
			if len(m.books) > 400 {
				t.Error("the backlog has ended too early to show anything")
			}
		})
	}
}

func TestHungJobsInABacklogLeaveAPlaceOnThreeNodes(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		const limit, hung, jobs = 8, 5, 200
		m := startMarket(t, 3, timesOut, func(call worker.SinkCall, request string) (string, error) {
			if request != "" {
				return sleeps(call, request)
			}
			<-t.Context().Done()
			return "", errors.New("stopped")
		})
		m.app.Functions[0] = m.app.Functions[0].Limit(limit)
		m.startWorker("w1")
		for n := range hung {
			m.buy(fmt.Sprint("hung", n), "")
		}
		for n := range jobs {
			m.buy(fmt.Sprint("job", n), fmt.Sprint(1500+n, "ms"))
		}
		<-time.After(6 * time.Minute)
		held := 0
		for n := range hung {
			held += len(m.runs(fmt.Sprint("hung", n)))
		}
		if held != limit-1 {
			t.Errorf("the hung jobs hold %d of %d places", held, limit)
		}
		for n := range jobs {
			m.want(fmt.Sprint("job", n), "paid", 1)
		}
	})
}
