// Connects with a properties file, writes a record and reads it back.

package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net"
	"os"
	"strings"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/oauth"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"
)

type login map[string]string

func load(file string) login {
	settings := login{}
	for line := range strings.Lines(string(must(os.ReadFile(file)))) {
		key, value, _ := strings.Cut(strings.TrimSpace(line), "=")
		settings[key] = value
	}
	return settings
}

func outcome(err error) string {
	switch {
	case err == nil:
		return "ok"
	case errors.Is(err, kerr.TopicAuthorizationFailed):
		return "denied: " + err.Error()
	case errors.Is(err, kerr.SaslAuthenticationFailed), errors.Is(err, kerr.UnsupportedSaslMechanism),
		strings.Contains(err.Error(), "remote error: tls"), strings.Contains(err.Error(), "oauth"):
		return "refused: " + err.Error()
	}
	return "failed: " + err.Error()
}

func (l login) writeAndRead(ctx context.Context) error {
	// Larger than a TLS record.
	value := strings.Repeat("0123456789", 4000)
	var renewals renewals
	client := must(kgo.NewClient(l.options(&renewals)...))
	defer client.Close()
	if err := client.Ping(ctx); err != nil {
		return err
	}
	record, err := client.ProduceSync(ctx, kgo.StringRecord(value)).First()
	if err == nil && l["session.ms"] != "" {
		time.Sleep(must(time.ParseDuration(l["session.ms"] + "ms")))
		record, err = client.ProduceSync(ctx, kgo.StringRecord(value)).First()
		if err == nil && renewals.Load() <= 0 {
			return errors.New("the client did not log in again")
		}
	}
	if err != nil {
		return err
	}
	client.AddConsumePartitions(map[string]map[int32]kgo.Offset{l["topic"]: {0: kgo.NewOffset().At(record.Offset)}})
	fetches := client.PollFetches(ctx)
	if fetches.Err() == nil && string(fetches.Records()[0].Value) != value {
		return errors.New("another value was read")
	}
	return fetches.Err()
}

func (l login) options(renewals *renewals) []kgo.Opt {
	options := []kgo.Opt{
		kgo.SeedBrokers(strings.Split(l["bootstrap.servers"], ",")...),
		kgo.DefaultProduceTopic(l["topic"]),
		kgo.ProducerBatchCompression(kgo.NoCompression()),
		kgo.MetadataMinAge(50 * time.Millisecond),
		// Without retries a connection that the broker drops is a failure.
		kgo.DisableIdempotentWrite(),
		kgo.RecordRetries(0),
	}
	dial := new(net.Dialer).DialContext
	if strings.HasSuffix(l["security.protocol"], "SSL") {
		dial = (&tls.Dialer{Config: l.tls()}).DialContext
	}
	if l["sasl.mechanism"] != "" {
		options = append(options, kgo.SASL(l.mechanism()))
	}
	counted := func(ctx context.Context, network, address string) (net.Conn, error) {
		renewals.Add(-1)
		return dial(ctx, network, address)
	}
	return append(options, kgo.Dialer(counted), kgo.WithHooks(renewals))
}

func (l login) tls() *tls.Config {
	config := &tls.Config{RootCAs: x509.NewCertPool()}
	config.RootCAs.AppendCertsFromPEM(must(os.ReadFile(l["ssl.truststore.location"])))
	if file := l["ssl.keystore.location"]; file != "" {
		config.Certificates = []tls.Certificate{must(tls.LoadX509KeyPair(file, file))}
	}
	return config
}

func (l login) mechanism() sasl.Mechanism {
	user := scram.Auth{User: l.jaas("username"), Pass: l.jaas("password"), IsToken: l.jaas("tokenauth") == "true"}
	switch l["sasl.mechanism"] {
	case "PLAIN":
		return plain.Auth{User: user.User, Pass: user.Pass}.AsMechanism()
	case "SCRAM-SHA-256":
		return user.AsSha256Mechanism()
	case "SCRAM-SHA-512":
		return user.AsSha512Mechanism()
	case "OAUTHBEARER":
		file := strings.TrimPrefix(l["sasl.oauthbearer.token.endpoint.url"], "file:")
		return oauth.Auth{Token: string(must(os.ReadFile(file)))}.AsMechanism()
	}
	panic("there is no mechanism " + l["sasl.mechanism"])
}

// jaas returns a quoted option of the JAAS entry.
func (l login) jaas(option string) string {
	_, rest, _ := strings.Cut(l["sasl.jaas.config"], option+`="`)
	value, _, _ := strings.Cut(rest, `"`)
	return value
}

// renewals counts SASL handshakes minus connections.
type renewals struct{ atomic.Int32 }

func (r *renewals) OnBrokerWrite(_ kgo.BrokerMetadata, key int16, _ int, _, _ time.Duration, _ error) {
	if key == kmsg.SASLHandshake.Int16() {
		r.Add(1)
	}
}
