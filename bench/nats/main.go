// One round of the sends of `bench compare-cluster` against NATS JetStream: three servers with a copy of
// every stream, each in a process of its own on this machine, and a sync before each acknowledgement.
//
// It prints one JSON line. What is compared, and why NATS is set up so, stands in docs/benchmarks.md.
package main

import (
	"encoding/json"
	"flag"
	"log"
	"os"
	"runtime"
	"runtime/debug"
	"time"
)

// What one round found.
type round struct {
	Streams  int  `json:"streams"`
	InFlight int  `json:"in_flight"`
	TLS      bool `json:"tls"`
	// Acknowledged sends a second.
	Rate float64 `json:"rate"`
	// Messages a second that receivers were given.
	Delivered float64 `json:"delivered"`
	// Microseconds of CPU of all three servers a send.
	CPU float64 `json:"cpu_us"`
	// Of a group: its size. CPU is then that of a delivery.
	Members int `json:"members"`
}

func main() {
	// Servers end with the thread that started them, so this one must stay.
	runtime.LockOSThread()
	// The load takes its processors from the servers: let it collect seldom.
	debug.SetGCPercent(800)
	log.SetFlags(0)
	server := flag.String("server", "nats-server", "the server's program")
	streams := flag.Int("streams", 1, "streams that the receivers are spread over, at most one for each")
	inFlight := flag.Int("in-flight", 16, "sends of a sender that wait for their acknowledgement")
	seconds := flag.Int("seconds", 5, "seconds that are measured")
	tls := flag.Bool("tls", false, "TLS between the servers")
	members := flag.Int("members", 0, "members of one group, who get one message at a time")
	flag.Parse()
	if *streams < 1 || *streams > pairs || *inFlight < 1 || *seconds < 1 {
		log.Fatalf("-streams is 1 to %d; -in-flight and -seconds are at least 1", pairs)
	}
	found := round{Streams: *streams, InFlight: *inFlight, TLS: *tls, Members: *members}
	if err := measure(&found, *server, time.Duration(*seconds)*time.Second); err != nil {
		log.Fatal(err)
	}
	if err := json.NewEncoder(os.Stdout).Encode(found); err != nil {
		log.Fatal(err)
	}
}

func measure(found *round, program string, period time.Duration) error {
	folder, err := os.MkdirTemp("", "nats-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(folder)
	servers, err := start(program, folder, found.TLS)
	defer servers.stop()
	if err != nil {
		return err
	}
	if found.Members > 0 {
		return servers.explain(runGroup(servers, found, period))
	}
	load, err := connect(servers, found)
	if err != nil {
		return servers.explain(err)
	}
	defer load.close()
	return servers.explain(load.run(servers, found, period))
}
