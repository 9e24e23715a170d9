// Sends every profile type of pyroscope-go to the URL in the first argument, as the service in the second argument.
package main

import (
	"context"
	"log"
	"os"
	"runtime"
	"sync"
	"syscall"
	"time"

	"github.com/grafana/pyroscope-go"
)

var retained [][]byte

// burnCPU returns after the process has used another second of CPU time, however busy the machine is.
func burnCPU() {
	for start := cpuTime(); cpuTime()-start < time.Second; {
		for index := 0; index < 1_000_000; index++ {
		}
	}
}

func cpuTime() time.Duration {
	var usage syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &usage); err != nil {
		log.Fatal(err)
	}
	return time.Duration(usage.Utime.Nano())
}

// retainMemory keeps 64 MiB in use. The heap profile includes allocations only after a garbage collection.
func retainMemory() {
	for range 4 {
		retained = append(retained, make([]byte, 16<<20))
	}
	runtime.GC()
}

// contend makes goroutines wait for a mutex.
func contend() {
	var mutex sync.Mutex
	var group sync.WaitGroup
	for range 10 {
		group.Go(func() {
			mutex.Lock()
			time.Sleep(20 * time.Millisecond)
			mutex.Unlock()
		})
	}
	group.Wait()
}

func idle() {
	select {}
}

func main() {
	runtime.SetMutexProfileFraction(1)
	runtime.SetBlockProfileRate(1)
	for range 25 {
		go idle()
	}

	profiler, err := pyroscope.Start(pyroscope.Config{
		ServerAddress:   os.Args[1],
		ApplicationName: os.Args[2],
		Tags:            map[string]string{"region": "eu"},
		// The only upload is the flush at the end.
		UploadRate: 10 * time.Minute,
		Logger:     pyroscope.StandardLogger,
		ProfileTypes: append(
			pyroscope.DefaultProfileTypes, pyroscope.ProfileGoroutines, pyroscope.ProfileMutexCount,
			pyroscope.ProfileMutexDuration, pyroscope.ProfileBlockCount, pyroscope.ProfileBlockDuration,
		),
	})
	if err != nil {
		log.Fatal(err)
	}

	pyroscope.TagWrapper(context.Background(), pyroscope.Labels("route", "checkout"), func(context.Context) { burnCPU() })
	retainMemory()
	contend()
	profiler.Flush(true)
}
