package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

const (
	// Senders, each with a receiver of its own.
	pairs       = 64
	textBytes   = 300
	warmUp      = time.Second
	readyWithin = time.Minute
	// Of a stream; it may be asked for twice.
	answerWithin = 2 * time.Second
	endWithin    = 20 * time.Second
)

// Senders and receivers, each with a connection of its own, as devices have.
type load struct {
	senders, receivers []*nats.Conn
	acknowledged       atomic.Int64
	delivered          atomic.Int64
	stopping           atomic.Bool
}

// connect makes the streams and lets every receiver listen. Who sends and who receives are at
// different servers.
func connect(servers *servers, found *round) (*load, error) {
	load := &load{}
	ready, cancel := context.WithTimeout(context.Background(), readyWithin)
	defer cancel()
	for pair := range pairs {
		for offset, side := range []*[]*nats.Conn{&load.senders, &load.receivers} {
			address := servers.addresses[(pair+offset)%nodes]
			connection, err := dial(ready, address)
			if err != nil {
				return nil, err
			}
			*side = append(*side, connection)
		}
	}
	streams, err := jetstream.New(load.senders[0])
	if err != nil {
		return nil, err
	}
	for stream := range found.Streams {
		if err := create(ready, streams, stream); err != nil {
			return nil, fmt.Errorf("a stream: %w", err)
		}
	}
	for pair, connection := range load.receivers {
		if err := load.receive(ready, connection, pair, found); err != nil {
			return nil, fmt.Errorf("a consumer: %w", err)
		}
	}
	return load, nil
}

func (l *load) close() {
	for _, connection := range append(l.senders, l.receivers...) {
		connection.Close()
	}
}

func dial(ready context.Context, address string) (*nats.Conn, error) {
	for {
		connection, err := nats.Connect("nats://" + address)
		if err == nil || ready.Err() != nil {
			return connection, err
		}
		time.Sleep(20 * time.Millisecond)
	}
}

// create asks again until the servers have found each other: before, nobody may answer.
func create(ready context.Context, streams jetstream.JetStream, stream int) error {
	config := jetstream.StreamConfig{
		Name:     name(stream),
		Subjects: []string{name(stream) + ".*"},
		Storage:  jetstream.FileStorage,
		Replicas: nodes,
	}
	for {
		patience, cancel := context.WithTimeout(ready, answerWithin)
		_, err := streams.CreateStream(patience, config)
		cancel()
		if err == nil || ready.Err() != nil {
			return err
		}
		time.Sleep(20 * time.Millisecond)
	}
}

func name(stream int) string {
	return fmt.Sprintf("inboxes-%d", stream)
}

func subject(pair int, found *round) string {
	return fmt.Sprintf("%s.%d", name(pair%found.Streams), pair)
}

// receive listens as a reader that keeps its place itself does: the cheapest way for the servers.
func (l *load) receive(ready context.Context, connection *nats.Conn, pair int, found *round) error {
	streams, err := jetstream.New(connection)
	if err != nil {
		return err
	}
	stream, filter := name(pair%found.Streams), subject(pair, found)
	consumer, err := streams.OrderedConsumer(ready, stream, jetstream.OrderedConsumerConfig{
		FilterSubjects: []string{filter},
	})
	if err != nil {
		return err
	}
	_, err = consumer.Consume(func(message jetstream.Msg) {
		l.delivered.Add(1)
	})
	return err
}

func (l *load) run(servers *servers, found *round, period time.Duration) error {
	deadline, cancel := context.WithTimeout(context.Background(), warmUp+period+endWithin)
	defer cancel()
	ends := make(chan error, pairs)
	for pair, connection := range l.senders {
		go func() { ends <- l.send(deadline, connection, subject(pair, found), found.InFlight) }()
	}
	time.Sleep(warmUp)
	cpu, err := servers.cpuSeconds()
	if err != nil {
		return err
	}
	acknowledged, delivered, started := l.acknowledged.Load(), l.delivered.Load(), time.Now()
	time.Sleep(period)
	acknowledged, delivered = l.acknowledged.Load()-acknowledged, l.delivered.Load()-delivered
	cpuAfter, err := servers.cpuSeconds()
	if err != nil {
		return err
	}
	measured := time.Since(started).Seconds()
	l.stopping.Store(true)
	for range pairs {
		if err := <-ends; err != nil {
			return err
		}
	}
	for l.delivered.Load() < l.acknowledged.Load() {
		if deadline.Err() != nil {
			return fmt.Errorf("%d of %d messages were delivered", l.delivered.Load(), l.acknowledged.Load())
		}
		time.Sleep(10 * time.Millisecond)
	}
	if acknowledged == 0 {
		return errors.New("nothing was acknowledged")
	}
	found.Rate = float64(acknowledged) / measured
	found.Delivered = float64(delivered) / measured
	found.CPU = (cpuAfter - cpu) * 1e6 / float64(acknowledged)
	return nil
}

// send publishes as the client's own PublishAsync does, without a future for each message: that
// leaves the servers more of the processors.
func (l *load) send(deadline context.Context, connection *nats.Conn, subject string, inFlight int) error {
	answers := make(chan *nats.Msg, inFlight)
	inbox := connection.NewInbox()
	if _, err := connection.ChanSubscribe(inbox, answers); err != nil {
		return err
	}
	text, open := bytes.Repeat([]byte("x"), textBytes), 0
	for {
		for ; !l.stopping.Load() && open < inFlight; open++ {
			if err := connection.PublishRequest(subject, inbox, text); err != nil {
				return err
			}
		}
		if open == 0 {
			return nil
		}
		// All that has come is taken before more is published, which then goes out together.
		for first := true; first || len(answers) > 0; first = false {
			select {
			case answer := <-answers:
				if !bytes.HasPrefix(answer.Data, []byte(`{"stream":`)) {
					return fmt.Errorf("not acknowledged: %s %v", answer.Data, answer.Header)
				}
				open--
				l.acknowledged.Add(1)
			case <-deadline.Done():
				return errors.New("an acknowledgement does not come")
			}
		}
	}
}
