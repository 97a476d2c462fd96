package config

import (
	"fmt"
	"net"
	"strconv"
)

// Metrics controls the launcher's Prometheus endpoint.
type Metrics struct {
	Listen string `yaml:"listen" default:"" help:"Address on which the launcher serves /metrics, without authentication: 127.0.0.1:9464, or :9464 for all interfaces. Empty turns it off."`
}

// Check validates the address.
func (m Metrics) Check() []error {
	_, port, _ := net.SplitHostPort(m.Listen)
	if _, err := strconv.ParseUint(port, 10, 16); err != nil && m.Listen != "" {
		return []error{fmt.Errorf("run.metrics.listen: %q is not an address; use HOST:PORT or :PORT, such as :9464", m.Listen)}
	}
	return nil
}
