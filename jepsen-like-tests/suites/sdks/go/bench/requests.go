package main

import (
	"fmt"

	ld "github.com/launchdarkly/go-server-sdk/v7"

	"pennon"
)

const requestPasses = 5 // over all subjects, in each round

// compareRequests times a request that builds its subject and reads ten flags, with and without For.
func compareRequests(ours *pennon.Client, theirs *ld.LDClient, users []user) {
	var flags []string
	for n := range 10 {
		flags = append(flags, fmt.Sprint("f", n))
	}
	plain := func(u *user) {
		subject := u.subject()
		for _, flag := range flags {
			ours.IsEnabled(flag, subject)
		}
	}
	withFor := func(u *user) {
		request := ours.For(u.subject())
		for _, flag := range flags {
			request.IsEnabled(flag)
		}
	}
	launchDarkly := func(u *user) {
		context := u.context()
		for _, flag := range flags {
			must(theirs.BoolVariation(flag, context, false))
		}
	}
	report("ten reads of one subject, CPU ns", timeRequests(users, plain, launchDarkly))
	report("the same with For, CPU ns", timeRequests(users, withFor, launchDarkly))
	both := timeRequests(users, withFor, plain)
	fmt.Printf("  For against plain reads, interleaved: %.1f and %.1f; ratio %.2f\n", both[0], both[1], both[0]/both[1])
}

func timeRequests(users []user, ours, theirs func(*user)) [2]float64 {
	both := [2]func(*user){ours, theirs}
	return medians(func(engine int) float64 {
		began := cpuTime()
		for range requestPasses {
			for i := range users {
				both[engine](&users[i])
			}
		}
		return float64(cpuTime()-began) / float64(requestPasses*len(users))
	})
}
