// franz-go logs in with a keytab and writes a record. Arguments: broker, topic, user, keytab, value.
package main

import (
	"context"
	"log"
	"os"

	"github.com/jcmturner/gokrb5/v8/client"
	"github.com/jcmturner/gokrb5/v8/config"
	"github.com/jcmturner/gokrb5/v8/keytab"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/kerberos"
)

func main() {
	broker, topic, user, keys, value := os.Args[1], os.Args[2], os.Args[3], os.Args[4], os.Args[5]
	realms := must(config.Load(os.Getenv("KRB5_CONFIG")))
	tickets := client.NewWithKeytab(user, realms.LibDefaults.DefaultRealm, must(keytab.Load(keys)), realms)
	login := kerberos.Auth{Client: tickets, Service: "kafka", PersistAfterAuth: true}
	producer := must(kgo.NewClient(kgo.SeedBrokers(broker), kgo.DefaultProduceTopic(topic), kgo.SASL(login.AsMechanism())))
	defer producer.Close()
	must(producer.ProduceSync(context.Background(), kgo.StringRecord(value)).First())
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}
