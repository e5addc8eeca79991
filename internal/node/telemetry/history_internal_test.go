package telemetry

import (
	"math"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"

	writv1 "writ/proto/writ/v1"
)

func TestHistoryKeepsOneHour(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m, taken := NewMetrics(), uint64(0)
		go m.History().Run(t.Context(), func() Gauges { taken++; return Gauges{Backlog: taken, DiskOperations: 500 * taken, MergeBacklog: 7} })
		<-time.After(2*time.Hour + time.Second)

		for range 200 {
			m.ObserveGRPC(writv1.EntityService_Submit_FullMethodName, codes.ResourceExhausted, 0)
			m.CountCacheMiss()
		}
		for range 96 {
			m.ObserveGRPC(writv1.EntityService_Submit_FullMethodName, codes.OK, 2*time.Millisecond)
		}
		m.ObserveGRPC(writv1.EntityService_Submit_FullMethodName, codes.FailedPrecondition, 0) // a rejection is no failure
		m.ObserveGRPC(writv1.EntityService_Submit_FullMethodName, codes.Unavailable, 600*time.Millisecond)
		m.ObserveGRPC(writv1.EntityService_Submit_FullMethodName, codes.DeadlineExceeded, time.Hour)
		m.ObserveGRPC(writv1.EntityService_Read_FullMethodName, codes.Unavailable, time.Hour)
		server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusServiceUnavailable) })}
		m.MeasureHTTP(server)
		server.Handler.ServeHTTP(httptest.NewRecorder(), httptest.NewRequest(http.MethodPost, "/v1/account/a/Deposit", nil))
		<-time.After(2 * sampleInterval)

		all := m.History().Samples()
		if len(all) != keptSamples || all[0].GetAge() != 3591 || all[0].GetBacklog() != 363 || all[len(all)-1].GetAge() != 1 {
			t.Fatalf("%d samples, from %v to %v", len(all), all[0], all[len(all)-1])
		}
		near := func(got float32, want float64) bool { return math.Abs(float64(got)/want-1) < 0.1 }
		if s := all[len(all)-2]; s.GetCommands() != 30 || s.GetRefused() != 20 || s.GetCacheMisses() != 20 || s.GetFailed() != 20.3 || !near(s.GetLatencyP50(), 0.002) || !near(s.GetLatencyP99(), 0.6) || s.GetMemory() == 0 {
			t.Errorf("the busy interval: %v", s)
		}
		if s := all[len(all)-1]; s.GetCommands() != 0 || s.GetLatencyP99() != 0 || s.GetDiskOperations() != 50 || s.GetCacheMisses() != 0 || s.GetMergeBacklog() != 7 {
			t.Errorf("the idle interval: %v", s)
		}
	})
}
