// Evaluates a flag over OFREP with OpenFeature's Go provider.
package main

import (
	"context"
	"fmt"
	"log"
	"os"

	"github.com/open-feature/go-sdk-contrib/providers/ofrep"
	"github.com/open-feature/go-sdk/openfeature"
)

func main() {
	baseURL := os.Getenv("PENNON_URL") + "/v1/environments/" + os.Getenv("PENNON_ENV")
	provider := ofrep.NewProvider(baseURL, ofrep.WithBearerToken(os.Getenv("PENNON_TOKEN")))
	if err := openfeature.SetProviderAndWait(provider); err != nil {
		log.Fatal(err)
	}
	defer openfeature.Shutdown()
	flags := openfeature.NewClient("shop")

	user := openfeature.NewEvaluationContext("user-42", map[string]any{"country": "DE"})
	details, err := flags.BooleanValueDetails(context.Background(), "checkout.new-ui", false, user)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(details.Value, details.Reason)
}
