package eval

import (
	"hash/maphash"
	"math"
	"strconv"
	"strings"
	"unicode/utf8"

	"pennon/internal/host"
	"pennon/internal/operator"
)

const (
	unitLenMax      = 1024
	breakdownLenMax = 64
)

// Exposure records that a subject saw a variant. It shares no memory with the subject or the snapshot.
type Exposure struct {
	Flag       string            `json:"flag"`
	Variant    string            `json:"variant"`
	Experiment string            `json:"experiment,omitempty"`
	Unit       string            `json:"unit,omitempty"`
	Attributes map[string]string `json:"attributes,omitempty"`
}

var exposureSeed = maphash.MakeSeed()

// ExposureHash identifies an exposure within this process. The decision must have a variant.
func (n *Node) ExposureHash(d Decision, subject Subject, env *Env) uint64 {
	hash := mix(mix(maphash.String(exposureSeed, subject.Key), n.fingerprint), uint64(d.Variant.index))
	if !d.isRandomized() {
		return hash
	}
	var digits [operator.IntegerLenMax]byte
	e := evaluation{Subject: subject, env: env}
	unit, _ := e.unit(d.rule.serve.rollout, digits[:0])
	return mix(mix(hash, maphash.String(exposureSeed, d.Experiment())), maphash.String(exposureSeed, unit))
}

// Exposure describes a decision, which must have a variant.
func (n *Node) Exposure(d Decision, subject Subject, env *Env) Exposure {
	exposure := Exposure{Flag: strings.Clone(n.Name()), Variant: strings.Clone(d.Variant.Name)}
	if !d.isRandomized() {
		return exposure
	}
	e := evaluation{Subject: subject, env: env}
	r := d.rule.serve.rollout
	exposure.Experiment = strings.Clone(r.experiment.key)
	if unit, ok := e.unit(r, nil); ok && (unit == "" || len(unit) > unitLenMax) {
		exposure.Unit = "xxh3:" + xxh3(unit).String()
	} else {
		exposure.Unit = strings.Clone(unit)
	}
	for _, breakdown := range r.experiment.breakdowns {
		breakdown.isAlias = false
		if value, _ := e.attribute(&breakdown); value.IsScalar() && !breakdown.isKey {
			if exposure.Attributes == nil {
				exposure.Attributes = map[string]string{}
			}
			exposure.Attributes[strings.Clone(breakdown.name)] = breakdownText(value)
		}
	}
	return exposure
}

// unit returns the bucketing value as text, unless the rollout is by subject key alone.
func (e *evaluation) unit(r *rollout, buffer []byte) (string, bool) {
	if len(r.by) == 1 && r.by[0].isKey {
		return "", false
	}
	value := e.bucketingValue(&r.bucketing)
	if integer, ok := value.Integer(); ok {
		return operator.View(integer.Append(buffer)), true
	}
	return value.Text, true
}

func breakdownText(value host.Value) string {
	if integer, ok := value.Integer(); ok {
		return string(integer.Append(nil))
	}
	switch value.Kind {
	case host.Boolean:
		return strconv.FormatBool(value.Bool())
	case host.Float:
		return floatText(value.Float())
	}
	end := min(len(value.Text), breakdownLenMax)
	for end < len(value.Text) && !utf8.RuneStart(value.Text[end]) {
		end--
	}
	return strings.Clone(value.Text[:end])
}

// floatText matches the other clients, so that a value falls into the same group in results.
func floatText(number float64) string {
	if size := math.Abs(number); size < 1e-5 || size >= 1e16 {
		return strings.Replace(strconv.FormatFloat(number, 'e', -1, 64), "e-0", "e-", 1)
	}
	if number == math.Trunc(number) {
		return strconv.FormatFloat(number, 'f', -1, 64) + ".0"
	}
	return strconv.FormatFloat(number, 'f', -1, 64)
}
