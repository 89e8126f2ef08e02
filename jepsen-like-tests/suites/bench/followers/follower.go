// Follows an environment for scripts/bench. It prints a line once it is ready, and runs until its input closes.
// It uses only the API of release 0.5.0, so that it builds against that release too.
package main

import (
	"context"
	"fmt"
	"io"
	"log"
	"os"

	"pennon"
)

func main() {
	client, err := pennon.Connect(context.Background(), pennon.ConfigFromEnv())
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()
	fmt.Println("ready")
	if _, err := io.Copy(io.Discard, os.Stdin); err != nil {
		log.Fatal(err)
	}
}
