package pennon

import (
	"cmp"
	"crypto/tls"
	"encoding/hex"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"pennon/internal/cache"
	"pennon/internal/eval"
	"pennon/internal/events"
	"pennon/internal/host"
	"pennon/internal/live"
	"pennon/internal/session"
	"pennon/internal/transport"
)

const (
	endpointsMax   = 64
	clientIDLenMax = 256
)

// StalePolicy says what evaluations return past the staleness bound.
type StalePolicy string

// A flag with "on_stale": "default" returns the default under both policies.
const (
	ServeLastGood StalePolicy = "serve-last-good"
	ReturnDefault StalePolicy = "return-default"
)

// Polling says when the client polls instead of streaming.
type Polling string

// With PollingAuto, the client polls while a proxy buffers or cuts its streams. It also gets a full snapshot with one
// compressed poll before it streams.
const (
	PollingAuto  Polling = "auto"
	PollingNever Polling = "never"
	PollingOnly  Polling = "only"
)

// Exposures says which evaluations record an exposure.
type Exposures string

// ExposuresAutomatic records experiments and tracked flags, and ExposuresExplicit only [Flags.RecordExposure].
const (
	ExposuresAutomatic Exposures = "automatic"
	ExposuresExplicit  Exposures = "explicit"
	ExposuresOff       Exposures = "off"
)

// Config configures a client. Only URLs and Environment are required.
type Config struct {
	// URLs lists the nodes as http[s]://host[:port][/prefix]. The default port is 7400, or 443 with TLS.
	URLs []string
	// FallbackURLs lists nodes that are used only while none of URLs is fresh, such as those of another region.
	FallbackURLs []string
	Environment  string
	// Application restricts the client to one application's flags.
	Application string
	// ClientID is the name in receipts. The default has the host name and the process id.
	ClientID string
	// Service names this program in usage reports. The default is OTEL_SERVICE_NAME, or else the executable's name.
	Service string
	// ServiceVersion is this program's version, which changes such as `flag enable --once` wait for. The default is
	// service.version in OTEL_RESOURCE_ATTRIBUTES.
	ServiceVersion string
	// Host is the attribute $host, and names this machine in the list of clients. The default is PENNON_HOST, or else the host name.
	Host string
	// OnDemand marks a process that can be frozen or discarded without notice, such as a serverless function. Nodes do not
	// wait for its receipts or warn when it disappears, and Flush also sends its evaluation counts.
	OnDemand bool
	// DisableLiveReview stops the client from evaluating proposed changes beside the served flags and reporting the counts.
	DisableLiveReview bool

	// Token is a server token. It takes precedence over TokenFile.
	Token string
	// TokenFile is read at the start, and again whenever a node rejects the token.
	TokenFile string
	// CAFile has the PEM certificates to trust instead of the system's. It is read again when they reject a node's certificate.
	CAFile string
	// TLS sets other TLS options. CAFile replaces its RootCAs.
	TLS *tls.Config
	// Proxy is an HTTP proxy that allows CONNECT to the nodes: http://[user:password@]host[:port].
	Proxy string

	// CacheFile saves the snapshot, so that the process can restart during an outage.
	CacheFile string
	// Bootstrap is a snapshot to start from: a cache file, or the body of GET …/snapshot.
	Bootstrap []byte

	// StalenessMax is a stricter staleness bound than the environment's.
	StalenessMax time.Duration
	// StalePolicy defaults to ServeLastGood.
	StalePolicy StalePolicy
	// Polling defaults to PollingAuto.
	Polling Polling
	// Exposures defaults to ExposuresAutomatic.
	Exposures Exposures
	// ExposureCapacity is the number of events that can wait for upload. The default is 250,000.
	ExposureCapacity int
	// ConnectTimeout limits how long Connect waits for the first snapshot. The default is 10 seconds.
	ConnectTimeout time.Duration
	// Logger defaults to slog.Default().
	Logger *slog.Logger
}

// ConfigFromEnv reads PENNON_URL and PENNON_FALLBACK_URL (comma-separated), PENNON_ENV, PENNON_TOKEN,
// PENNON_TOKEN_FILE, PENNON_CA_FILE, PENNON_PROXY, PENNON_ON_DEMAND and PENNON_LIVE_REVIEW.
// You can change the result before you connect.
func ConfigFromEnv() Config {
	return Config{
		URLs:         listVariable("PENNON_URL"),
		FallbackURLs: listVariable("PENNON_FALLBACK_URL"),
		Environment:  variable("PENNON_ENV"),
		Token:        variable("PENNON_TOKEN"),
		TokenFile:    variable("PENNON_TOKEN_FILE"),
		CAFile:       variable("PENNON_CA_FILE"),
		Proxy:        variable("PENNON_PROXY"),
		OnDemand:     slices.Contains([]string{"1", "true"}, strings.ToLower(variable("PENNON_ON_DEMAND"))),

		DisableLiveReview: slices.Contains([]string{"0", "false"}, strings.ToLower(variable("PENNON_LIVE_REVIEW"))),
	}
}

func variable(name string) string { return strings.TrimSpace(os.Getenv(name)) }

func listVariable(name string) []string {
	return strings.FieldsFunc(variable(name), func(r rune) bool { return r == ',' })
}

// resourceAttribute returns the last value of a key in OTEL_RESOURCE_ATTRIBUTES, or "".
func resourceAttribute(key string) (value string) {
	for _, pair := range listVariable("OTEL_RESOURCE_ATTRIBUTES") {
		if name, encoded, ok := strings.Cut(pair, "="); ok && strings.TrimSpace(name) == key {
			value = percentDecode(strings.TrimSpace(encoded))
		}
	}
	return value
}

// percentDecode keeps a % that starts no escape, which url.PathUnescape rejects.
func percentDecode(text string) string {
	var decoded []byte
	for i := 0; i < len(text); i++ {
		if text[i] == '%' && i+2 < len(text) {
			if escaped, err := hex.DecodeString(text[i+1 : i+3]); err == nil {
				decoded = append(decoded, escaped...)
				i += 2
				continue
			}
		}
		decoded = append(decoded, text[i])
	}
	return string(decoded)
}

func programName() string {
	if len(os.Args) == 0 {
		return "go"
	}
	return filepath.Base(os.Args[0])
}

func (c *Config) setDefaults() {
	c.StalePolicy = cmp.Or(c.StalePolicy, ServeLastGood)
	c.Polling = cmp.Or(c.Polling, PollingAuto)
	c.Exposures = cmp.Or(c.Exposures, ExposuresAutomatic)
	c.ExposureCapacity = cmp.Or(c.ExposureCapacity, events.CapacityDefault)
	c.Logger = cmp.Or(c.Logger, slog.Default()).With("component", "pennon", "environment", c.Environment)
	hostName, _ := os.Hostname() // Neither the host nor the id needs to be unique.
	c.Service = cmp.Or(c.Service, variable("OTEL_SERVICE_NAME"), programName())
	c.ServiceVersion = cmp.Or(strings.TrimSpace(c.ServiceVersion), resourceAttribute("service.version"))
	c.Host = cmp.Or(c.Host, variable("PENNON_HOST"), hostName)
	if c.ClientID == "" {
		c.ClientID = fmt.Sprintf("%.200s-%d-%04x", cmp.Or(hostName, "unknown"), os.Getpid(), rand.N(1<<16))
	}
}

func (c *Config) check() error {
	switch {
	case len(c.URLs) == 0:
		return errors.New("no endpoint is configured: set URLs, or PENNON_URL for ConfigFromEnv")
	case len(c.URLs)+len(c.FallbackURLs) > endpointsMax:
		return fmt.Errorf("too many endpoints: %d, at most %d", len(c.URLs)+len(c.FallbackURLs), endpointsMax)
	case c.Environment == "":
		return errors.New("no environment is configured: set Environment, or PENNON_ENV for ConfigFromEnv")
	case len(c.ClientID) > clientIDLenMax || host.Valid(c.ClientID) != c.ClientID:
		return fmt.Errorf("ClientID must be at most %d bytes of UTF-8", clientIDLenMax)
	case c.StalenessMax < 0:
		return errors.New("StalenessMax must not be negative")
	case c.ConnectTimeout < 0:
		return errors.New("ConnectTimeout must not be negative")
	case c.ExposureCapacity < 0 || c.ExposureCapacity > events.CapacityMax:
		return fmt.Errorf("ExposureCapacity must be 1 to %d, not %d", events.CapacityMax, c.ExposureCapacity)
	}
	return errors.Join(
		eval.CheckKey("environment", c.Environment),
		eval.CheckKey("application", cmp.Or(c.Application, "none")),
		checkChoice("StalePolicy", c.StalePolicy, ServeLastGood, ReturnDefault),
		checkChoice("Polling", c.Polling, PollingAuto, PollingNever, PollingOnly),
		checkChoice("Exposures", c.Exposures, ExposuresAutomatic, ExposuresExplicit, ExposuresOff),
	)
}

func checkChoice[T ~string](option string, value T, choices ...T) error {
	if !slices.Contains(choices, value) {
		return fmt.Errorf("%s must be one of %q, not %q", option, choices, value)
	}
	return nil
}

// settings validates the configuration and reads the files that it names, except the cache.
func (c *Config) settings() (s live.Settings, err error) {
	if err := c.check(); err != nil {
		return s, err
	}
	if 0 < c.StalenessMax && c.StalenessMax < 4*time.Second {
		c.Logger.Warn("StalenessMax is below 4 s, but nodes send a heartbeat only every 2 s, so results can turn stale on a healthy cluster; lower the environment's staleness bound instead")
	}
	s.Environment, s.Application, s.ClientID, s.StalenessMax = c.Environment, c.Application, c.ClientID, c.StalenessMax
	s.Service, s.Host, s.OnDemand = c.Service, c.Host, c.OnDemand
	s.ServiceVersion = c.ServiceVersion
	s.DisableLiveReview = c.DisableLiveReview
	s.Polling = map[Polling]session.Polling{PollingNever: session.PollingNever, PollingOnly: session.PollingOnly}[c.Polling]
	for i, url := range slices.Concat(c.URLs, c.FallbackURLs) {
		endpoint, err := transport.ParseEndpoint(url)
		if err != nil {
			return s, err
		}
		if i < len(c.URLs) || !slices.Contains(s.Endpoints, endpoint) {
			s.Endpoints = append(s.Endpoints, endpoint)
		}
	}
	s.Fallbacks = len(s.Endpoints) - len(c.URLs)
	if c.Proxy != "" {
		if s.Proxy, err = transport.ParseProxy(c.Proxy); err != nil {
			return s, err
		}
	}
	if len(c.Bootstrap) > 0 {
		if s.Bootstrap, err = cache.Bootstrap(c.Bootstrap, cache.Identity{Environment: c.Environment, Application: c.Application}); err != nil {
			return s, fmt.Errorf("invalid bootstrap data: %w", err)
		}
	}
	if s.Token, err = transport.NewToken(c.Token, absolute(c.TokenFile), c.Logger); err != nil {
		return s, err
	}
	s.CacheFile = absolute(c.CacheFile)
	s.CAFile = absolute(c.CAFile)
	s.TLS, err = c.tlsConfig()
	return s, err
}

// absolute keeps a path valid if the process changes its directory.
func absolute(path string) string {
	if resolved, err := filepath.Abs(path); path != "" && err == nil {
		return resolved
	}
	return path
}

func (c *Config) tlsConfig() (*tls.Config, error) {
	config := cmp.Or(c.TLS, &tls.Config{}).Clone()
	config.NextProtos = nil // The client speaks only HTTP/1.1.
	if c.CAFile == "" {
		return config, nil
	}
	var err error
	config.RootCAs, err = transport.ReadCAFile(c.CAFile)
	return config, err
}
