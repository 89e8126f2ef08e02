// Holds many Go clients for live_review.py. It prints a line once all are connected, and runs until it is killed.
package main

import (
	"context"
	"flag"
	"fmt"
	"log"
	"math/rand/v2"
	"time"

	"pennon"
)

func main() {
	clients := flag.Int("clients", 1, "the number of clients")
	rate := flag.Float64("rate", 1, "reads a second of each client")
	flag.Parse()
	for n := range *clients {
		config := pennon.ConfigFromEnv()
		config.Host = fmt.Sprint("host-", n)
		config.ExposureCapacity = 16
		client, err := pennon.Connect(context.Background(), config)
		if err != nil {
			log.Fatal(err)
		}
		go takeRequests(client, *rate)
	}
	fmt.Println("all connected")
	select {}
}

// takeRequests reads at random times, so that the clients are not in step.
func takeRequests(client *pennon.Client, rate float64) {
	for n := 0; ; n++ {
		time.Sleep(time.Duration(rand.ExpFloat64() / rate * float64(time.Second)))
		client.IsEnabled("f", pennon.Subject{Key: fmt.Sprint("user-", n), Attributes: map[string]any{"country": "DE"}})
	}
}
