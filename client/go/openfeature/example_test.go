package pennonprovider_test

import (
	"fmt"
	"log"

	"github.com/open-feature/go-sdk/openfeature"

	"pennon"
	pennonprovider "pennon/openfeature"
)

func ExampleNew() {
	flags, err := pennon.Connect(ctx, pennon.ConfigFromEnv())
	if err != nil {
		log.Fatal(err)
	}
	defer flags.Close()
	if err := openfeature.SetProviderAndWait(pennonprovider.New(flags)); err != nil {
		log.Fatal(err)
	}
	user := openfeature.NewEvaluationContext("user-42", map[string]any{"country": "DE"})
	enabled := openfeature.NewClient("shop").Boolean(ctx, "checkout.new-ui", false, user)
	fmt.Println(enabled)
}
