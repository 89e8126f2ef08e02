// released_client.rs for a released Go client: same arguments, same output.
package main

import (
	"cmp"
	"context"
	"fmt"
	"log"
	"os"
	"strings"
	"time"

	"pennon"
)

func describe(page *pennon.Flags) string {
	keyless := page.Details("split", pennon.Subject{})
	freshness := "STALE"
	if keyless.Fresh {
		freshness = "FRESH"
	}
	bits := []byte(strings.Repeat("0", 20))
	for n := range bits {
		if page.IsEnabled("split", pennon.Subject{Key: fmt.Sprint("user-", n)}) {
			bits[n] = '1'
		}
	}
	return fmt.Sprintf("%d %s %s %s", keyless.ConfigVersion, freshness, cmp.Or(keyless.Variant, "-"), bits)
}

func main() {
	if len(os.Args) != 4 {
		log.Fatal("usage: released_client URLS stream|poll CACHE_FILE")
	}
	polling := pennon.PollingNever
	if os.Args[2] == "poll" {
		polling = pennon.PollingOnly
	}
	client, err := pennon.Connect(context.Background(), pennon.Config{
		URLs:        strings.Split(os.Args[1], ","),
		Environment: "compat",
		Token:       os.Getenv("PENNON_TOKEN"),
		CacheFile:   os.Args[3],
		Polling:     polling,
	})
	if err != nil {
		log.Fatal(err)
	}
	last := ""
	for range time.Tick(100 * time.Millisecond) {
		if line := describe(client.Pin()); line != last {
			fmt.Println(line)
			last = line
		}
	}
}
