package pennon_test

import (
	"context"
	"fmt"
	"html/template"
	"log"
	"os"
	"slices"
	"strings"
	"testing"

	"pennon"
	"pennon/internal/kit"
	"pennon/pennontest"
)

func ExampleFlags_BrowserFlags() {
	flags, err := pennon.Start(pennon.ConfigFromEnv())
	if err != nil {
		log.Fatal(err)
	}
	defer flags.Close()
	w, user := os.Stdout, pennon.Subject{Key: "user-42"}
	page := template.Must(template.New("").Parse(`<script id="flags" type="application/json">{{.}}</script>`))
	pinned := flags.Pin() // Render the rest of the page from the same version.
	if err := page.Execute(w, template.JS(pinned.BrowserFlags(user, "shop"))); err != nil {
		log.Print(err)
	}
}

func ExampleConnect() {
	ctx := context.Background()
	flags, err := pennon.Connect(ctx, pennon.Config{URLs: []string{"http://127.0.0.1:7400"}, Environment: "production"})
	if err != nil {
		log.Fatal(err)
	}
	defer flags.Close()

	user := pennon.Subject{Key: "user-42", Attributes: map[string]any{"country": "DE"}}
	if flags.IsEnabled("checkout.new-ui", user) {
		fmt.Println("new checkout")
	}
	rows := flags.Int("search.rows", user, 20)
	fmt.Println(rows)
}

func checkout(flags *pennon.Client, user string) string {
	if flags.IsEnabled("checkout.new-ui", pennon.Subject{Key: user}) {
		return "new"
	}
	return "old"
}

func TestTheManualsTestClient(t *testing.T) {
	flags := pennontest.New(t, map[string]any{"search.rows": 50})
	flags.Set("checkout.new-ui", pennontest.Flag{Value: false, Subjects: map[string]any{"ada": true}, Track: true})

	if page := checkout(flags.Client, "ada"); page != "new" {
		t.Errorf("ada got the %s page", page)
	}
	if exposures := flags.Exposures(); len(exposures) != 1 || exposures[0].SubjectKey != "ada" {
		t.Errorf("exposures: %v", exposures)
	}
}

func TestTheManualsRequest(t *testing.T) {
	client := pennontest.New(t, map[string]any{"checkout.new-ui": true, "search.rows": 50})
	flags := client.Client
	user := flags.For(pennon.Subject{Key: "user-42", Attributes: map[string]any{"country": "DE"}})
	if user.IsEnabled("checkout.new-ui") {
		user.Track("checkout-started")
	}
	rows := user.Int("search.rows", 20)

	if want := []pennontest.Outcome{{Metric: "checkout-started", SubjectKey: "user-42"}}; rows != 50 || !slices.Equal(client.Outcomes(), want) {
		t.Errorf("%d rows, outcomes: %v", rows, client.Outcomes())
	}
}

func TestTheManualsOutcomeWithAnID(t *testing.T) {
	flags := pennontest.New(t, nil)
	flags.TrackValueOnce("purchase", "user-42", "order-1001", 49.9, nil)

	want := []pennontest.Outcome{{Metric: "purchase", SubjectKey: "user-42", Value: 49.9, HasValue: true, ID: "order-1001"}}
	if !slices.Equal(flags.Outcomes(), want) {
		t.Errorf("outcomes: %v", flags.Outcomes())
	}
}

func checkoutIn(flags *pennon.Client, user, country string) string {
	if flags.IsEnabled("checkout.new-ui", pennon.Subject{Key: user, Attributes: map[string]any{"country": country}}) {
		return "new"
	}
	return "old"
}

func TestTheManualsSnapshotFile(t *testing.T) {
	flags := pennontest.FromFile(t, "testdata/flags.json")
	flags.Set("search.rows", 50)

	if page := checkoutIn(flags.Client, "ada", "DE"); page != "new" {
		t.Errorf("ada got the %s page", page)
	}
	if read := flags.Reads()[0]; read.Flag != "checkout.new-ui" || read.Attributes["country"] != "DE" {
		t.Errorf("first read: %v", read)
	}
}

func TestTheManualsExamplesAreCompiled(t *testing.T) {
	withoutSpace := func(text string) string { return strings.Join(strings.Fields(text), " ") }
	compiled := withoutSpace(string(kit.Read(t, "example_test.go")) + string(kit.Read(t, "openfeature/example_test.go")))
	blocks := strings.Split(string(kit.Read(t, kit.Path("docs/clients/go.md"))), "```go\n")[1:]
	if len(blocks) == 0 {
		t.Fatal("the manual has no examples")
	}
	for _, block := range blocks {
		if code, _, _ := strings.Cut(block, "```"); !strings.Contains(compiled, withoutSpace(code)) {
			t.Errorf("not in an example_test.go:\n%s", code)
		}
	}
}
