// This test needs a newer SDK than go.mod names. It is in testdata so that `go mod tidy` does not raise the minimum.
package isolated_test

import (
	"testing"
	"time"

	"github.com/open-feature/go-sdk/openfeature"
	"github.com/open-feature/go-sdk/openfeature/isolated"

	pennonprovider "pennon/openfeature"
	"pennon/pennontest"
)

func TestAnIsolatedAPIIsStale(t *testing.T) {
	flags := pennontest.New(t, nil)
	flags.SetStale(true)
	api := isolated.NewAPI()
	defer api.Shutdown(t.Context())
	if err := api.SetProviderAndWait(t.Context(), pennonprovider.New(flags.Client)); err != nil {
		t.Fatal(err)
	}
	client := api.NewClient()
	for deadline := time.Now().Add(time.Minute); client.State() != openfeature.StaleState; time.Sleep(2 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("the state is %s", client.State())
		}
	}
}
