package transport

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net/http"
	"sync/atomic"

	"pennon/internal/textfile"
)

const caFileSizeMax = 16 << 20

// ReadCAFile reads PEM certificates.
func ReadCAFile(path string) (*x509.CertPool, error) {
	pem, err := textfile.Read(path, caFileSizeMax)
	if err != nil {
		return nil, fmt.Errorf("cannot read the CA file: %w", err)
	}
	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM(pem) {
		return nil, fmt.Errorf("the CA file %s has no PEM certificate", path)
	}
	return roots, nil
}

// connections is replaced as a whole, because the TLS configuration of a transport in use must not change.
type connections = atomic.Pointer[http.Transport]

// roundTrip rereads the CA file when it rejects a certificate. If the file is unreadable, the old certificates stay.
func (t *Transport) roundTrip(via *connections, request *http.Request) (*http.Response, error) {
	response, err := via.Load().RoundTrip(request)
	if t.CAFile == "" || !errors.As(err, new(*tls.CertificateVerificationError)) {
		return response, err
	}
	roots, readErr := ReadCAFile(t.CAFile)
	if readErr != nil {
		return nil, fmt.Errorf("%w; %w", err, readErr)
	}
	for _, current := range []*connections{&t.single, &t.pooled} {
		if next := current.Load().Clone(); !roots.Equal(next.TLSClientConfig.RootCAs) {
			next.TLSClientConfig.RootCAs = roots
			current.Swap(next).CloseIdleConnections()
		}
	}
	return nil, err
}
