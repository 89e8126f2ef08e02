// Times the Go client beside LaunchDarkly's Go SDK in interleaved rounds. run.py prepares the data and runs it.
package main

import (
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"log"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"runtime/pprof"
	"slices"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/launchdarkly/go-sdk-common/v3/ldcontext"
	ld "github.com/launchdarkly/go-server-sdk/v7"

	"pennon"
)

const passes = 100 // over all subjects, in each round

var (
	url     = flag.String("url", "", "a node with the flags")
	folder  = flag.String("data", "", "the folder that run.py filled")
	rounds  = flag.Int("rounds", 21, "the number of rounds")
	profile = flag.String("cpuprofile", "", "write a CPU profile to this file")
)

// evaluation takes the index of a subject.
type evaluation func(int) bool

func main() {
	flag.Parse()
	var workload struct{ Subjects, Probes []user }
	if err := json.Unmarshal(must(os.ReadFile(filepath.Join(*folder, "subjects.json"))), &workload); err != nil {
		log.Fatal(err)
	}
	if *profile != "" {
		if err := pprof.StartCPUProfile(must(os.Create(*profile))); err != nil {
			log.Fatal(err)
		}
		defer pprof.StopCPUProfile()
	}
	compareStarts()
	ours, theirs := connectPennon(*url), loadLaunchDarkly(*folder)
	defer ours.Close()
	defer theirs.Close()
	checkAnswers(ours, theirs, workload.Subjects, workload.Probes)
	compareEvaluations(ours, theirs, workload.Subjects)
	compareRequests(ours, theirs, workload.Subjects)
}

func checkAnswers(ours *pennon.Client, theirs *ld.LDClient, users, probes []user) {
	for i, u := range probes {
		if want := i > 0; ours.IsEnabled("f", u.subject()) != want || must(theirs.BoolVariation("f", u.context(), false)) != want {
			log.Fatalf("wrong answer for %+v", u)
		}
	}
	for _, u := range users {
		if ours.IsEnabled("twin", u.subject()) != must(theirs.BoolVariation("f", u.context(), false)) {
			log.Fatalf("different answers for %+v", u)
		}
	}
}

func compareEvaluations(ours *pennon.Client, theirs *ld.LDClient, users []user) {
	var subjects []pennon.Subject
	var contexts []ldcontext.Context
	for _, u := range users {
		subjects, contexts = append(subjects, u.subject()), append(contexts, u.context())
	}
	for _, one := range []struct {
		name         string
		ours, theirs evaluation
	}{
		{
			"build a subject and evaluate",
			func(i int) bool { return ours.IsEnabled("f", users[i].subject()) },
			func(i int) bool { return must(theirs.BoolVariation("f", users[i].context(), false)) },
		},
		{
			"the same with details",
			func(i int) bool { return ours.Details("f", users[i].subject()).Variant == "on" },
			func(i int) bool {
				value, _, err := theirs.BoolVariationDetail("f", users[i].context(), false)
				return must(value, err)
			},
		},
		{
			"kept subject",
			func(i int) bool { return ours.IsEnabled("f", subjects[i]) },
			func(i int) bool { return must(theirs.BoolVariation("f", contexts[i], false)) },
		},
	} {
		both := [2]evaluation{one.ours, one.theirs}
		report(one.name+", CPU ns", medians(func(engine int) float64 {
			began := cpuTime()
			run(both[engine], len(users), 1)
			return float64(cpuTime()-began) / float64(passes*len(users))
		}))
		speedups := medians(func(engine int) float64 {
			return 2 * run(both[engine], len(users), 1).Seconds() / run(both[engine], len(users), 2).Seconds()
		})
		fmt.Printf("  two threads against one: Pennon %.2f, LaunchDarkly %.2f\n", speedups[0], speedups[1])
		fmt.Printf("  allocations: Pennon %v, LaunchDarkly %v\n",
			testing.AllocsPerRun(100, func() { one.ours(1) }), testing.AllocsPerRun(100, func() { one.theirs(1) }))
	}
}

// run makes all passes on each of several goroutines, and returns the elapsed time.
func run(evaluate evaluation, subjects, goroutines int) time.Duration {
	var running sync.WaitGroup
	began := time.Now()
	for range goroutines {
		running.Add(1)
		go func() {
			defer running.Done()
			enabled := 0
			for range passes {
				for i := range subjects {
					if evaluate(i) {
						enabled++
					}
				}
			}
			if share := float64(enabled) / float64(passes*subjects); share < 0.4 || share > 0.6 {
				log.Fatalf("a 50%% split enabled %.0f%%", 100*share)
			}
		}()
	}
	running.Wait()
	return time.Since(began)
}

func compareStarts() {
	silent := must(net.Listen("tcp", "127.0.0.1:0"))
	defer silent.Close()
	both := [2]func() io.Closer{
		func() io.Closer { return loadPennon(*folder, silent) },
		func() io.Closer { return loadLaunchDarkly(*folder) },
	}
	report("start with 1,000 flags, CPU ms", medians(func(engine int) float64 {
		runtime.GC()
		began := cpuTime()
		defer both[engine]().Close()
		return (cpuTime() - began).Seconds() * 1000
	}))
	report("memory with 1,000 flags, MiB", medians(func(engine int) float64 {
		before := heapMiB()
		defer both[engine]().Close()
		return heapMiB() - before
	}))
}

// medians measures Pennon (0) and LaunchDarkly (1) in turn.
func medians(measure func(engine int) float64) (result [2]float64) {
	var samples [2][]float64
	for range *rounds {
		for engine := range samples {
			samples[engine] = append(samples[engine], measure(engine))
		}
	}
	for engine := range samples {
		slices.Sort(samples[engine])
		result[engine] = samples[engine][*rounds/2]
	}
	return result
}

func report(what string, figures [2]float64) {
	fmt.Printf("Go, %s: Pennon %.1f, LaunchDarkly %.1f; ratio %.2f\n", what, figures[0], figures[1], figures[0]/figures[1])
}

// cpuTime covers the whole process, so it includes garbage collection.
func cpuTime() time.Duration {
	var usage syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &usage); err != nil {
		log.Fatal(err)
	}
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}

func heapMiB() float64 {
	// The goroutines of a closed client take a moment to release it, and pools take two collections.
	time.Sleep(20 * time.Millisecond)
	runtime.GC()
	runtime.GC()
	var stats runtime.MemStats
	runtime.ReadMemStats(&stats)
	return float64(stats.HeapAlloc) / (1 << 20)
}
