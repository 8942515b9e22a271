package main

import (
	"bytes"
	"encoding/binary"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/nats-io/nats.go"
)

// Messages begin with the nanoseconds from here to their sending.
var origin = time.Now()

// From send to delivery, of each message of a round.
type delays struct {
	lock sync.Mutex
	all  []time.Duration
}

func (d *delays) add(text []byte) {
	delay := time.Since(origin) - time.Duration(binary.BigEndian.Uint64(text))
	d.lock.Lock()
	defer d.lock.Unlock()
	d.all = append(d.all, delay)
}

func (d *delays) sorted() []time.Duration {
	d.lock.Lock()
	defer d.lock.Unlock()
	return slices.Sorted(slices.Values(d.all))
}

// runPaced measures as bench/src/rows/delivery.rs does: from the first message on, and only what is
// delivered before the load ends.
func (l *load) runPaced(found *round, period time.Duration) error {
	every := time.Second * pairs / time.Duration(found.Pace)
	started, ends := time.Now(), make(chan error, pairs)
	for pair, connection := range l.senders {
		first := started.Add(every * time.Duration(pair) / pairs)
		go func() { ends <- l.sendPaced(connection, subject(pair, found), first, every) }()
	}
	time.Sleep(warmUp + period)
	l.stopping.Store(true)
	measured := time.Since(started).Seconds()
	found.Rate = float64(l.acknowledged.Load()) / measured
	all := l.delays.sorted()
	for range pairs {
		if err := <-ends; err != nil {
			return err
		}
	}
	if len(all) == 0 {
		return errors.New("nothing was delivered")
	}
	found.Delivered = float64(len(all)) / measured
	found.P50 = all[len(all)/2].Seconds() * 1e3
	found.P99 = all[len(all)*99/100].Seconds() * 1e3
	return nil
}

// sendPaced waits for no answer, and makes up for turns that it has missed.
func (l *load) sendPaced(connection *nats.Conn, subject string, next time.Time, every time.Duration) error {
	inbox := connection.NewInbox()
	_, err := connection.Subscribe(inbox, func(answer *nats.Msg) {
		if bytes.HasPrefix(answer.Data, []byte(`{"stream":`)) {
			l.acknowledged.Add(1)
		}
	})
	text := bytes.Repeat([]byte("x"), textBytes)
	for ; err == nil && !l.stopping.Load(); next = next.Add(every) {
		time.Sleep(time.Until(next))
		binary.BigEndian.PutUint64(text, uint64(time.Since(origin)))
		err = connection.PublishRequest(subject, inbox, text)
	}
	return err
}
