// The etcd side of `scripts/bench gray`, with etcd's own client.
//
//	etcd-client FLAG ENDPOINT...   disables the flag by writing its key, and exits when that is acknowledged
//	etcd-client                    watches the flags, and speaks the protocol of client/examples/driver.rs
package main

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"log"
	"os"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

const retryPause = 50 * time.Millisecond

func main() {
	if len(os.Args) == 1 {
		serve()
		return
	}
	put(connect(os.Args[2:]), os.Args[1], "off")
}

func connect(endpoints []string) *clientv3.Client {
	client, err := clientv3.New(clientv3.Config{
		Endpoints:            endpoints,
		DialKeepAliveTime:    10 * time.Second, // The least that gRPC allows.
		DialKeepAliveTimeout: time.Second,
	})
	if err != nil {
		log.Fatal(err)
	}
	return client
}

// put retries after an error, and after each second without an answer. The client gives each attempt to the next
// connected endpoint. Earlier attempts stay open, because a short timeout would never let a slow write finish.
func put(client *clientv3.Client, key, value string) {
	results := make(chan error)
	for {
		go func() {
			_, err := client.Put(clientv3.WithRequireLeader(context.Background()), key, value)
			results <- err
		}()
		select {
		case err := <-results:
			if err == nil {
				return
			}
			log.Print(err)
			time.Sleep(retryPause)
		case <-time.After(time.Second):
		}
	}
}

func serve() {
	lines := bufio.NewScanner(os.Stdin)
	lines.Scan()
	var endpoints []string
	if err := json.Unmarshal(lines.Bytes(), &[]any{new(string), &endpoints}); err != nil {
		log.Fatal(err)
	}
	var disabled sync.Map
	go watch(connect(endpoints), &disabled)
	fmt.Println("{}")
	for lines.Scan() {
		var flag string
		if err := json.Unmarshal(lines.Bytes(), &[]any{new(string), &flag}); err != nil {
			log.Fatal(err)
		}
		_, isDisabled := disabled.Load(flag)
		fmt.Printf("{\"result\": %t}\n", !isDisabled)
	}
}

// watch moves to the next endpoint when its member has no leader, or its connection fails.
func watch(client *clientv3.Client, disabled *sync.Map) {
	revision := int64(1)
	for {
		ctx, cancel := context.WithCancel(clientv3.WithRequireLeader(context.Background()))
		for response := range client.Watch(ctx, "flag-", clientv3.WithPrefix(), clientv3.WithRev(revision)) {
			for _, event := range response.Events {
				disabled.Store(string(event.Kv.Key), true)
				revision = event.Kv.ModRevision + 1
			}
		}
		cancel()
		time.Sleep(retryPause)
	}
}
