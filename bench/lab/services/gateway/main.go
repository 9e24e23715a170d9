// The gateway is the entry service. It caches stations and counts each rider's trips in Redis.
package main

import (
	"context"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"
	"time"

	"github.com/redis/go-redis/extra/redisotel/v9"
	"github.com/redis/go-redis/v9"
	"go.opentelemetry.io/contrib/bridges/otelslog"
	"go.opentelemetry.io/contrib/instrumentation/net/http/otelhttp"
	"go.opentelemetry.io/contrib/instrumentation/runtime"
	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/exporters/otlp/otlplog/otlploghttp"
	"go.opentelemetry.io/otel/exporters/otlp/otlpmetric/otlpmetrichttp"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracehttp"
	"go.opentelemetry.io/otel/log/global"
	"go.opentelemetry.io/otel/propagation"
	sdklog "go.opentelemetry.io/otel/sdk/log"
	"go.opentelemetry.io/otel/sdk/metric"
	"go.opentelemetry.io/otel/sdk/trace"
)

var (
	logger = otelslog.NewLogger("gateway")
	cache  *redis.Client
	client *http.Client

	maxRetries int
)

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func startTelemetry(ctx context.Context) {
	spans, err := otlptracehttp.New(ctx)
	check(err)
	otel.SetTracerProvider(trace.NewTracerProvider(trace.WithBatcher(spans)))
	otel.SetTextMapPropagator(propagation.TraceContext{})

	metrics, err := otlpmetrichttp.New(ctx)
	check(err)
	otel.SetMeterProvider(metric.NewMeterProvider(metric.WithReader(metric.NewPeriodicReader(metrics))))
	check(runtime.Start())

	logs, err := otlploghttp.New(ctx)
	check(err)
	global.SetLoggerProvider(sdklog.NewLoggerProvider(sdklog.WithProcessor(sdklog.NewBatchProcessor(logs))))
}

// forward responds with the upstream response, and returns its body if the status is 200.
func forward(w http.ResponseWriter, r *http.Request, url string) []byte {
	request, err := http.NewRequestWithContext(r.Context(), r.Method, url, nil)
	check(err)

	var body []byte
	response, err := client.Do(request)
	for retry := 0; err != nil && retry < maxRetries; retry++ {
		response, err = client.Do(request)
	}
	if err == nil {
		body, err = io.ReadAll(response.Body)
		response.Body.Close()
	}
	if err == nil && response.StatusCode >= 500 {
		err = fmt.Errorf("%s responded with %s", request.Host, response.Status)
	}
	if err != nil {
		logger.ErrorContext(r.Context(), "upstream request failed", "error", err)
		w.WriteHeader(http.StatusBadGateway)
		return nil
	}

	w.WriteHeader(response.StatusCode)
	w.Write(body)
	if response.StatusCode != http.StatusOK {
		return nil
	}
	return body
}

func getStation(w http.ResponseWriter, r *http.Request) {
	key := "station:" + r.PathValue("id")
	cached, err := cache.Get(r.Context(), key).Bytes()
	if err == nil {
		w.Write(cached)
		return
	}

	body := forward(w, r, os.Getenv("STATIONS_URL")+"/stations/"+r.PathValue("id"))
	if err == redis.Nil && body != nil {
		err = cache.Set(r.Context(), key, body, 30*time.Second).Err()
	}
	if err != nil && err != redis.Nil {
		logger.WarnContext(r.Context(), "station cache unavailable", "error", err)
	}
}

func createTrip(w http.ResponseWriter, r *http.Request) {
	if err := cache.Incr(r.Context(), "quota:"+r.FormValue("rider")).Err(); err != nil {
		logger.ErrorContext(r.Context(), "cannot update the rider's quota", "error", err)
		w.WriteHeader(http.StatusServiceUnavailable)
		return
	}

	forward(w, r, os.Getenv("TRIPS_URL")+"/trips?"+r.URL.RawQuery)
}

func forwardWithID(prefix string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) { forward(w, r, prefix+r.PathValue("id")) }
}

func main() {
	startTelemetry(context.Background())

	// The load balancer selects an instance per connection.
	transport := &http.Transport{DisableKeepAlives: true}
	client = &http.Client{Transport: otelhttp.NewTransport(transport), Timeout: 5 * time.Second}
	if os.Getenv("DEFECT") == "retries" {
		client.Timeout = 40 * time.Millisecond
		maxRetries = 5
	}

	cache = redis.NewClient(&redis.Options{Addr: os.Getenv("CACHE_ADDRESS"), ReadTimeout: time.Second, MaxRetries: -1})
	check(redisotel.InstrumentTracing(cache))
	check(redisotel.InstrumentMetrics(cache))

	mux := http.NewServeMux()
	mux.HandleFunc("GET /healthz", func(http.ResponseWriter, *http.Request) {})
	mux.HandleFunc("GET /v2/stations/{id}", getStation)
	mux.HandleFunc("POST /v2/trips", createTrip)
	mux.HandleFunc("GET /v2/zones/{id}", forwardWithID(os.Getenv("STATIONS_URL")+"/zones/"))
	mux.HandleFunc("GET /v2/riders/{id}/trips", forwardWithID(os.Getenv("TRIPS_URL")+"/history?rider="))
	mux.HandleFunc("GET /v2/riders/{id}/invoice", forwardWithID(os.Getenv("TRIPS_URL")+"/invoice?rider="))
	check(http.ListenAndServe("127.0.0.1:"+os.Getenv("PORT"), otelhttp.NewHandler(mux, "gateway")))
}
