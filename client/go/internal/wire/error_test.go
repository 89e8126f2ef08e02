package wire_test

import (
	"encoding/json"
	"net/http"
	"os"
	"strings"
	"testing"

	"pennon/internal/wire"
)

func TestRefusalsOfTheKit(t *testing.T) {
	var file struct {
		Cases []struct {
			Why, Body, Says string
			Status          int
			Headers         map[string]string
			FromNode        bool `json:"from_node"`
		}
	}
	text, err := os.ReadFile("../../../conformance/refusals.json")
	if err != nil || json.Unmarshal(text, &file) != nil || len(file.Cases) == 0 {
		t.Fatal("cannot read the cases", err)
	}
	for _, one := range file.Cases {
		header := http.Header{}
		for name, value := range one.Headers {
			header.Set(name, value)
		}
		got := wire.Refusal("/v1", one.Status, header, []byte(one.Body))
		namesProxy := strings.Contains(got.Error(), "proxy")
		if got.Status != one.Status || got.IsFromNode != one.FromNode || namesProxy == one.FromNode || !strings.Contains(got.Error(), one.Says) {
			t.Errorf("%s: %v", one.Why, got)
		}
	}
}
