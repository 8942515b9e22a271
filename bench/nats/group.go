package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

// runGroup sends one message at a time to members who are spread over the servers, as
// bench/src/loads/group.rs does. The group is one subject, and each member has a push consumer in
// memory that needs no acknowledgements, which is the cheapest kind.
func runGroup(servers *servers, found *round, period time.Duration) error {
	ready, cancel := context.WithTimeout(context.Background(), readyWithin)
	defer cancel()
	sender, err := dial(ready, servers.addresses[0])
	if err != nil {
		return err
	}
	defer sender.Close()
	streams, err := jetstream.New(sender)
	if err != nil {
		return err
	}
	if err := create(ready, streams, 0); err != nil {
		return fmt.Errorf("a stream: %w", err)
	}
	group, arrivals := subject(0, found), make(chan struct{}, found.Members)
	for member := range found.Members {
		connection, err := dial(ready, servers.addresses[member%nodes])
		if err != nil {
			return err
		}
		defer connection.Close()
		consumers, err := connection.JetStream()
		if err != nil {
			return err
		}
		arrived := func(*nats.Msg) { arrivals <- struct{}{} }
		if _, err := consumers.Subscribe(group, arrived, nats.OrderedConsumer()); err != nil {
			return fmt.Errorf("a consumer: %w", err)
		}
	}
	text := bytes.Repeat([]byte("x"), textBytes)
	sendFor := func(period time.Duration) (deliveries int, err error) {
		deadline, cancel := context.WithTimeout(context.Background(), period+endWithin)
		defer cancel()
		for started := time.Now(); time.Since(started) < period; time.Sleep(time.Millisecond) {
			if _, err := streams.Publish(deadline, group, text); err != nil {
				return 0, err
			}
			for range found.Members {
				select {
				case <-arrivals:
					deliveries++
				case <-deadline.Done():
					return 0, errors.New("a member did not get the message")
				}
			}
		}
		return deliveries, nil
	}
	if _, err := sendFor(warmUp); err != nil {
		return err
	}
	before, err := servers.cpuSeconds()
	if err != nil {
		return err
	}
	deliveries, err := sendFor(period)
	if err != nil {
		return err
	}
	after, err := servers.cpuSeconds()
	found.Delivered = float64(deliveries) / period.Seconds()
	found.CPU = (after - before) * 1e6 / float64(deliveries)
	return err
}
