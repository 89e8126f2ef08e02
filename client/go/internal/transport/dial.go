package transport

import (
	"bufio"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"
)

const (
	// dialTimeMax ends a dial that outlives its request. The session's own limits are shorter.
	dialTimeMax     = 10 * time.Second
	proxyHeadLenMax = 16 << 10
)

// ParseEndpoint normalizes http[s]://host[:port][/prefix]. The default port is 7400, or 443 with TLS.
func ParseEndpoint(text string) (string, error) {
	text = strings.TrimSpace(text)
	if strings.Contains(text, "@") {
		return "", errors.New("a URL must not contain credentials; set Token instead")
	}
	if !strings.HasPrefix(text, "http://") && !strings.HasPrefix(text, "https://") {
		return "", fmt.Errorf("%q does not start with http:// or https://", text)
	}
	parsed, err := url.Parse(text)
	if err != nil || strings.ContainsAny(text, "?#") || !hasAddress(parsed) {
		return "", fmt.Errorf("%q is not of the form http://host[:port][/prefix]", text)
	}
	port := "7400"
	if parsed.Scheme == "https" {
		port = "443"
	}
	parsed.Host = withPort(parsed, port)
	return strings.TrimRight(parsed.String(), "/"), nil
}

// ParseProxy reads http://[user:password@]host[:port].
func ParseProxy(text string) (*url.URL, error) {
	proxy, err := url.Parse(strings.TrimSpace(text))
	if err != nil || proxy.Scheme != "http" || !hasAddress(proxy) {
		// The URL is not repeated, because it can contain a password.
		return nil, errors.New("invalid proxy URL: expected http://[user:password@]host[:port]")
	}
	proxy.Host = withPort(proxy, "80")
	return proxy, nil
}

func hasAddress(u *url.URL) bool {
	_, err := strconv.ParseUint(u.Port(), 10, 16)
	return u.Hostname() != "" && (u.Port() == "" || err == nil)
}

func withPort(u *url.URL, port string) string {
	if u.Port() != "" {
		return u.Host
	}
	return net.JoinHostPort(u.Hostname(), port)
}

// dial connects directly, or through a tunnel. net/http tunnels only TLS, and a proxy that sees a stream may buffer it.
func dial(ctx context.Context, proxy *url.URL, address string) (net.Conn, error) {
	dialer := net.Dialer{Timeout: dialTimeMax}
	if proxy == nil {
		return dialer.DialContext(ctx, "tcp", address)
	}
	conn, err := dialer.DialContext(ctx, "tcp", proxy.Host)
	if err != nil {
		return nil, fmt.Errorf("proxy %s: %w", proxy.Host, err)
	}
	if err := tunnel(conn, proxy.User, address); err != nil {
		conn.Close()
		return nil, fmt.Errorf("proxy %s: %w", proxy.Host, err)
	}
	return conn, nil
}

func tunnel(conn net.Conn, user *url.Userinfo, address string) error {
	request := &http.Request{Method: http.MethodConnect, URL: &url.URL{Opaque: address}, Host: address, Header: http.Header{}}
	if user != nil {
		password, _ := user.Password()
		request.Header.Set("Proxy-Authorization", "Basic "+base64.StdEncoding.EncodeToString([]byte(user.Username()+":"+password)))
	}
	if err := errors.Join(conn.SetDeadline(time.Now().Add(dialTimeMax)), request.Write(conn)); err != nil {
		return err
	}
	// Reading ahead loses nothing, because a node sends no byte before the client does.
	response, err := http.ReadResponse(bufio.NewReader(io.LimitReader(conn, proxyHeadLenMax)), request)
	if err != nil {
		return fmt.Errorf("invalid response to CONNECT: %w", err)
	}
	if response.StatusCode/100 != 2 {
		return fmt.Errorf("CONNECT failed with %d %s", response.StatusCode, http.StatusText(response.StatusCode))
	}
	return conn.SetDeadline(time.Time{})
}
