// The Go program of `scripts/bench clients`.
package main

import (
	"context"
	"fmt"
	"log"
	"math"
	"os"
	"testing"
	"time"

	"pennon"
	"pennon/pennontest"
)

var (
	keys       = numbered("flag-", 10)
	users      = numbered("user-1-", 200)
	attributes = map[string]any{"country": "DE", "email": "ada@customer-7.example"}
)

func numbered(prefix string, count int) (names []string) {
	for n := range count {
		names = append(names, fmt.Sprint(prefix, n))
	}
	return names
}

func bestMicros(rounds int, users []string, work func(user string)) float64 {
	best := math.Inf(1)
	for range rounds {
		began := time.Now()
		for _, user := range users {
			work(user)
		}
		best = min(best, time.Since(began).Seconds())
	}
	return 1e6 * best / float64(len(users))
}

func useTestClient(user string) {
	test := pennontest.FromFile(new(testing.T), os.Args[1])
	test.Set("edited", true)
	if !test.IsEnabled("edited", pennon.Subject{Key: user}) {
		log.Fatal("the test client ignores Set")
	}
}

func main() {
	began := time.Now()
	flags, err := pennon.Connect(context.Background(), pennon.ConfigFromEnv())
	if err != nil {
		log.Fatal(err)
	}
	defer flags.Close()
	connectMillis := 1e3 * time.Since(began).Seconds()

	var plainEnabled, subjectEnabled, orders int
	plainReads := func(user string) {
		subject := pennon.Subject{Key: user, Attributes: attributes}
		for _, key := range keys {
			if flags.IsEnabled(key, subject) {
				plainEnabled++
			}
		}
	}
	subjectReads := func(user string) {
		request := flags.For(pennon.Subject{Key: user, Attributes: attributes})
		for _, key := range keys {
			if request.IsEnabled(key) {
				subjectEnabled++
			}
		}
	}
	track := func(user string) {
		id := fmt.Sprint("order-", user, "-", orders)
		orders++
		flags.For(pennon.Subject{Key: user}).TrackValueOnce("buy", id, 1, nil)
	}

	for _, user := range users {
		plainReads(user)
		subjectReads(user)
	}
	if plainEnabled != subjectEnabled {
		log.Fatalf("%d plain reads are true, and %d with For", plainEnabled, subjectEnabled)
	}
	fmt.Println(plainEnabled, connectMillis)
	fmt.Println(bestMicros(200, users, plainReads))
	fmt.Println(bestMicros(200, users, subjectReads))
	fmt.Println(bestMicros(20, users, track))
	fmt.Println(bestMicros(5, users[:1], useTestClient) / 1e3)
}
