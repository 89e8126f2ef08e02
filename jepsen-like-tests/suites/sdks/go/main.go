// The Go client as an outside project uses it. `driver` serves conftest.py, and `serve` is an application for
// `scripts/chaos --program`.
package main

import (
	"context"
	"encoding/json"
	"log"
	"net/http"
	"os"
	"strings"
	"sync"

	"pennon"
)

func main() {
	switch strings.Join(os.Args[1:], " ") {
	case "driver":
		if err := drive(os.Stdin, os.Stdout); err != nil {
			log.Fatal(err)
		}
	case "serve":
		log.Fatal(serve())
	default:
		log.Fatal("usage: app driver | app serve")
	}
}

func serve() error {
	flags, err := pennon.Connect(context.Background(), pennon.ConfigFromEnv())
	if err != nil {
		return err
	}
	defer flags.Close()
	// The checkers need evaluations in the order of their sequence numbers.
	var mu sync.Mutex
	sequence := 0
	http.HandleFunc("/{flag}/{subject}", func(w http.ResponseWriter, r *http.Request) {
		mu.Lock()
		found := flags.Details(r.PathValue("flag"), pennon.Subject{Key: r.PathValue("subject")})
		body := detailsFields(found)
		body["process"], body["sequence"] = os.Getpid(), sequence
		sequence++
		mu.Unlock()
		if found.Age != pennon.AgeUnknown {
			body["age_ms"] = found.Age.Seconds() * 1000
		}
		if err := json.NewEncoder(w).Encode(body); err != nil {
			log.Print(err)
		}
	})
	return http.ListenAndServe("127.0.0.1:"+os.Getenv("PORT"), nil)
}
