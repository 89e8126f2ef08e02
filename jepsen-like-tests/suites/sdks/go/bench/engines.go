package main

import (
	"context"
	"io"
	"log"
	"net"
	"os"
	"path/filepath"
	"time"

	"github.com/launchdarkly/go-sdk-common/v3/ldcontext"
	ld "github.com/launchdarkly/go-server-sdk/v7"
	"github.com/launchdarkly/go-server-sdk/v7/ldcomponents"
	"github.com/launchdarkly/go-server-sdk/v7/ldfiledata"

	"pennon"
)

// user is a subject of suites/bench/workload.py, as an application has it.
type user struct {
	Key, Country, Email, App, Plan string
	Seats                          int
	Beta                           bool
}

func (u *user) subject() pennon.Subject {
	return pennon.Subject{Key: u.Key, Attributes: map[string]any{
		"country": u.Country, "email": u.Email, "app": u.App, "seats": u.Seats, "plan": u.Plan, "beta": u.Beta,
	}}
}

func (u *user) context() ldcontext.Context {
	return ldcontext.NewBuilder(u.Key).SetString("country", u.Country).SetString("email", u.Email).SetString("app", u.App).
		SetInt("seats", u.Seats).SetString("plan", u.Plan).SetBool("beta", u.Beta).Build()
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func connectPennon(url string) *pennon.Client {
	return must(pennon.Connect(context.Background(), pennon.Config{URLs: []string{url}, Environment: "production"}))
}

// loadPennon starts from a file, like loadLaunchDarkly. Its node is a listener that never answers.
func loadPennon(folder string, node net.Listener) io.Closer {
	return must(pennon.Start(pennon.Config{
		URLs: []string{"http://" + node.Addr().String()}, Environment: "production",
		Bootstrap: must(os.ReadFile(filepath.Join(folder, "pennon.json"))),
	}))
}

// loadLaunchDarkly makes a client that opens no connection.
func loadLaunchDarkly(folder string) *ld.LDClient {
	return must(ld.MakeCustomClient("none", ld.Config{
		DataSource:       ldfiledata.DataSource().FilePaths(filepath.Join(folder, "launchdarkly.json")),
		Events:           ldcomponents.NoEvents(),
		Logging:          ldcomponents.NoLogging(),
		DiagnosticOptOut: true,
	}, time.Minute))
}
