package telemetry

import (
	"cmp"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	rpccode "google.golang.org/genproto/googleapis/rpc/code"
	"google.golang.org/grpc/codes"

	"writ/base/disk"
	"writ/internal/api/httpapi"
	writv1 "writ/proto/writ/v1"
)

// requests counts and times responses. Label values come from fixed lists, never from a request.
type requests struct {
	total   *prometheus.CounterVec
	seconds *prometheus.HistogramVec
	// succeeded caches the requestSeries of successful calls by method, because those make up nearly all
	// responses of a busy node.
	succeeded sync.Map
	history   History
	// slowLead is by how many the slow commands and reads outnumber the others, since Metrics.CallsSlow has last asked.
	slowLead atomic.Int64
}

type requestSeries struct {
	total   prometheus.Counter
	seconds prometheus.Observer // nil for a stream
}

func newRequests() *requests {
	r := &requests{
		total: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "writ_requests_total", Help: "Requests that this node has answered. Each call on a client's stream counts as a Submit or a Read, and each command of a batch as a submit.",
		}, []string{"protocol", "method", "code"}),
		seconds: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name: "writ_request_seconds", Help: "Request latency; for HTTP, until the first byte of the response. Excludes gRPC streams, but includes each call sent on one.",
			Buckets: prometheus.ExponentialBuckets(0.00025, 2, 18),
		}, []string{"protocol", "method"}),
	}
	r.series("grpc", writv1.EntityService_Submit_FullMethodName, int(codes.OK), true) // exported from the start
	return r
}

// series returns the series for a method and its gRPC code or HTTP status.
func (r *requests) series(protocol, method string, code int, timed bool) requestSeries {
	success := code == int(codes.OK) || code == http.StatusOK
	if cached, ok := r.succeeded.Load(method); ok && success {
		return cached.(requestSeries)
	}
	name, codeName := method, strconv.Itoa(code)
	if protocol == "grpc" {
		name, codeName = strings.TrimPrefix(method, "/"), rpccode.Code(code).String()
	}
	s := requestSeries{total: r.total.WithLabelValues(protocol, name, codeName)}
	if timed {
		s.seconds = r.seconds.WithLabelValues(protocol, name)
	}
	if success {
		r.succeeded.Store(method, s)
	}
	return s
}

// grpc is a gateway.Observer.
func (r *requests) grpc(method string, code codes.Code, took time.Duration) {
	s := r.series("grpc", method, int(code), took >= 0)
	s.total.Inc()
	if method == writv1.EntityService_Submit_FullMethodName {
		r.history.command(took, code == codes.ResourceExhausted, code == codes.Unavailable || code == codes.DeadlineExceeded || code == codes.Internal)
	}
	if code != codes.ResourceExhausted && (method == writv1.EntityService_Submit_FullMethodName || method == writv1.EntityService_Read_FullMethodName) {
		r.noteSpeed(took)
	}
	if s.seconds != nil {
		s.seconds.Observe(took.Seconds())
	}
}

// noteSpeed counts a command or a read that was not refused.
func (r *requests) noteSpeed(took time.Duration) {
	if took >= disk.SlowCall {
		r.slowLead.Add(1)
	} else {
		r.slowLead.Add(-1)
	}
}

// http wraps a server's handler so that its responses are measured.
func (r *requests) http(server *http.Server) {
	next := server.Handler
	server.Handler = http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		answer := &meteredResponse{ResponseWriter: w, requests: r, request: req, began: time.Now()}
		next.ServeHTTP(answer, req)
		answer.count(http.StatusOK)
	})
}

// meteredResponse records an HTTP request's metrics when the response starts instead of when it ends, because
// a change stream may last for days.
type meteredResponse struct {
	http.ResponseWriter
	requests *requests
	request  *http.Request
	began    time.Time
	counted  bool
}

func (a *meteredResponse) count(status int) {
	if a.counted {
		return
	}
	a.counted = true
	a.requests.answered(cmp.Or(httpapi.CallName(a.request), a.request.Pattern, "other"), status, time.Since(a.began))
}

// answered records an HTTP request, or a command of a batch.
func (r *requests) answered(method string, status int, took time.Duration) {
	s := r.series("http", method, status, true)
	s.total.Inc()
	s.seconds.Observe(took.Seconds())
	if status != http.StatusTooManyRequests && (method == "submit" || method == "read") {
		r.noteSpeed(took)
	}
	if method == "submit" {
		r.history.command(took, status == http.StatusTooManyRequests, status >= http.StatusInternalServerError)
	}
}

func (a *meteredResponse) WriteHeader(status int) {
	a.count(status)
	a.ResponseWriter.WriteHeader(status)
}

func (a *meteredResponse) Write(p []byte) (int, error) {
	a.count(http.StatusOK)
	return a.ResponseWriter.Write(p)
}

// Unwrap lets http.ResponseController reach the underlying writer.
func (a *meteredResponse) Unwrap() http.ResponseWriter { return a.ResponseWriter }
