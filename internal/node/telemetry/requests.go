package telemetry

import (
	"cmp"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	rpccode "google.golang.org/genproto/googleapis/rpc/code"
	"google.golang.org/grpc/codes"

	"writ/internal/api/httpapi"
	writv1 "writ/proto/writ/v1"
)

// requests counts and times responses. Label values come from fixed lists, never from a request.
type requests struct {
	total   *prometheus.CounterVec
	seconds *prometheus.HistogramVec
	// The field "submitted" caches the Prometheus series for successful Submit calls, because those make up
	// nearly all responses of a busy node.
	submitted requestSeries
	history   History
}

type requestSeries struct {
	total   prometheus.Counter
	seconds prometheus.Observer // nil for a stream
}

func newRequests() *requests {
	r := &requests{
		total: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "writ_requests_total", Help: "Requests that this node has answered. Each command of a client's stream counts as a Submit.",
		}, []string{"protocol", "method", "code"}),
		seconds: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name: "writ_request_seconds", Help: "Request latency; for HTTP, until the first byte of the response. Excludes gRPC streams, but includes each command sent on one.",
			Buckets: prometheus.ExponentialBuckets(0.00025, 2, 18),
		}, []string{"protocol", "method"}),
	}
	r.submitted = r.grpcSeries(writv1.EntityService_Submit_FullMethodName, codes.OK, true)
	return r
}

func (r *requests) grpcSeries(method string, code codes.Code, timed bool) requestSeries {
	method = strings.TrimPrefix(method, "/")
	s := requestSeries{total: r.total.WithLabelValues("grpc", method, rpccode.Code(code).String())}
	if timed {
		s.seconds = r.seconds.WithLabelValues("grpc", method)
	}
	return s
}

// grpc is a gateway.Observer.
func (r *requests) grpc(method string, code codes.Code, took time.Duration) {
	s := r.submitted
	if code != codes.OK || method != writv1.EntityService_Submit_FullMethodName {
		s = r.grpcSeries(method, code, took >= 0)
	}
	s.total.Inc()
	if method == writv1.EntityService_Submit_FullMethodName {
		r.history.command(took, code == codes.ResourceExhausted, code == codes.Unavailable || code == codes.DeadlineExceeded || code == codes.Internal)
	}
	if s.seconds != nil {
		s.seconds.Observe(took.Seconds())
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
	method := cmp.Or(httpapi.CallName(a.request), a.request.Pattern, "other")
	a.requests.total.WithLabelValues("http", method, strconv.Itoa(status)).Inc()
	a.requests.seconds.WithLabelValues("http", method).Observe(time.Since(a.began).Seconds())
	if method == "submit" {
		a.requests.history.command(time.Since(a.began), status == http.StatusTooManyRequests, status >= http.StatusInternalServerError)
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
