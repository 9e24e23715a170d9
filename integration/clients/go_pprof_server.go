// Serves net/http/pprof on the address in the argument. It allocates 64 MiB at startup and retains 8 MiB.
// Each request to /work allocates another 4 MiB, uses the CPU, and waits for a mutex.
package main

import (
	"log"
	"net/http"
	_ "net/http/pprof"
	"os"
	"runtime"
	"sync"
	"time"
)

var retained, garbage []byte

func retain() {
	retained = make([]byte, 8<<20)
}

func allocateAtStartup() {
	garbage = make([]byte, 64<<20)
}

func allocateForRequest() {
	garbage = make([]byte, 4<<20)
}

func spin() {
	for start := time.Now(); time.Since(start) < 100*time.Millisecond; {
	}
}

func contend() {
	var mutex sync.Mutex
	mutex.Lock()
	time.AfterFunc(20*time.Millisecond, mutex.Unlock)
	mutex.Lock()
}

func main() {
	// The large allocations are always sampled at this rate, so their sizes are exact.
	runtime.MemProfileRate = 64 << 10
	runtime.SetMutexProfileFraction(1)
	runtime.SetBlockProfileRate(1)

	retain()
	allocateAtStartup()
	// A heap profile shows the state at the last garbage collection.
	runtime.GC()

	http.HandleFunc("/metrics", func(http.ResponseWriter, *http.Request) {})
	http.HandleFunc("/work", func(http.ResponseWriter, *http.Request) {
		allocateForRequest()
		runtime.GC()
		spin()
		contend()
	})
	log.Fatal(http.ListenAndServe(os.Args[1], nil))
}
