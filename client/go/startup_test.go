package pennon

import (
	"compress/gzip"
	"io"
	"net/http"
	"net/http/httptest"
	"path"
	"sync/atomic"
	"testing"
	"time"
)

// firstSubscription starts a client on nodes that answer a probe with these statuses, or never for 0. It returns the
// index of the node that gets the first stream or poll.
func firstSubscription(t *testing.T, polling Polling, statuses ...int) int {
	subscribed := make(chan int, 100)
	config := Config{Environment: "production", Polling: polling, Logger: (&logs{}).logger()}
	for i, status := range statuses {
		// Close waits for the handlers, so the test also shows that the client closes every request.
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if path.Base(r.URL.Path) != "readyz" {
				subscribed <- i
			} else if status != 0 {
				w.Header().Set("Pennon-Version", "4")
				w.WriteHeader(status)
				return
			}
			<-r.Context().Done()
		}))
		defer server.Close()
		config.URLs = append(config.URLs, server.URL)
	}
	defer must(Start(config)).Close()
	select {
	case node := <-subscribed:
		return node
	case <-time.After(time.Minute):
		t.Fatal("no stream or poll")
		return 0
	}
}

func TestStartupSkipsSilentNodes(t *testing.T) {
	for _, polling := range []Polling{PollingAuto, PollingNever, PollingOnly} {
		expect(t, firstSubscription(t, polling, 0, 0, http.StatusServiceUnavailable), 2)
	}
}

func TestStartupUsesAFreshNode(t *testing.T) {
	for range 3 {
		expect(t, firstSubscription(t, PollingAuto, 0, http.StatusOK, 0), 1)
	}
}

func TestTheErrorAboutAForeignClusterGivesTheRemedies(t *testing.T) {
	c, node, log := startScripted(t, Config{})
	stream := node.next("stream")
	stream.serve(5, nil)
	await(t, c, 5)
	close(stream.done)
	node.next("stream").send("hello", object{
		"cluster_id": "other", "environment": "production", "intent": "full", "version": 3,
		"staleness_bound_ms": 600_000, "heartbeat_ms": 100_000,
	})
	eventually(t, "the error", func() bool { return log.count("versions cannot decrease") > 0 })
	expect(t, []int{log.count("pennon restore"), log.count("cache file")}, []int{1, 1})
}

func TestAURLInBothListsIsAFirstChoice(t *testing.T) {
	config := Config{URLs: []string{"http://a"}, FallbackURLs: []string{"http://a:7400/", "http://b"}, Environment: "production"}
	config.setDefaults()
	settings := must(config.settings())
	expect(t, []any{settings.Endpoints, settings.Fallbacks}, []any{[]string{"http://a:7400", "http://b:7400"}, 1})
}

func TestTheStreamAndUploadsReturnFromAFallback(t *testing.T) {
	var isFresh atomic.Bool
	uploads := make(chan string, 9)
	node := func(isReady func() bool) string {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			e := exchange{r, must(io.ReadAll(r.Body)), w, make(chan struct{})}
			switch path.Base(r.URL.Path) {
			case "readyz":
				if !isReady() {
					w.WriteHeader(http.StatusServiceUnavailable)
				}
			case "stream":
				e.serve(1, nil)
				<-r.Context().Done()
			case "events":
				uploads <- "http://" + r.Host
				e.settle("", "accepted")
			}
		}))
		t.Cleanup(server.Close)
		return server.URL
	}
	first, fallback := node(isFresh.Load), node(func() bool { return true })
	c := must(Start(Config{URLs: []string{first}, FallbackURLs: []string{fallback}, Environment: "production", Logger: (&logs{}).logger()}))
	defer c.Close()
	for _, url := range []string{fallback, first} {
		eventually(t, url, func() bool { status := c.Status(); return status.Connected && status.Endpoint == url })
		c.Track("signup", "ada")
		expect(t, <-flushAside(c), 0)
		expect(t, <-uploads, url)
		isFresh.Store(true)
	}
	expect(t, c.Status().Failures, 0)
}

func TestTheFirstSnapshotIsCompressed(t *testing.T) {
	c, node, _ := startScripted(t, Config{Polling: PollingAuto, Application: "shop"})
	poll := node.next("snapshot")
	expect(t, []string{poll.Header.Get("Accept-Encoding"), poll.URL.Query().Get("app")}, []string{"gzip", "shop"})
	for name, value := range map[string]string{
		"Content-Encoding": "gzip", "Pennon-Cluster": "c", "Pennon-Staleness-Ms": "0", "Pennon-Staleness-Bound-Ms": "600000",
	} {
		poll.w.Header().Set(name, value)
	}
	body := gzip.NewWriter(poll.w)
	must(body.Write(encode(object{"environment": "production", "version": 1, "states": []any{flagState("f", 1, nil)}, "digest": digest(1)})))
	expect(t, body.Close(), nil)
	close(poll.done)

	stream := node.next("stream")
	expect(t, stream.URL.Query().Get("since"), "1")
	stream.send("hello", object{
		"cluster_id": "c", "environment": "production", "intent": "none", "version": 1,
		"staleness_bound_ms": 600_000, "heartbeat_ms": 100_000,
	})
	await(t, c, 1)
	expect(t, c.IsEnabled("f", ada), true)
}
