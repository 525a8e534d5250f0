// Writes with the cluster client or the Sentinel client of go-redis.
// tests/tests/product/failover/writers.rs describes the arguments.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strings"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"
)

const lists = 16

func connect(kind string, ports string) redis.UniversalClient {
	var addresses []string
	for _, port := range strings.Split(ports, ",") {
		addresses = append(addresses, "127.0.0.1:"+port)
	}
	if kind == "direct" {
		return redis.NewClient(&redis.Options{Addr: addresses[0]})
	}
	if kind == "sentinel" {
		return redis.NewFailoverClient(&redis.FailoverOptions{MasterName: "mymaster", SentinelAddrs: addresses})
	}
	// The client does not ask for the slots when a connection fails, but version 9.17 does so every ten seconds.
	return redis.NewClusterClient(&redis.ClusterOptions{Addrs: addresses})
}

func checkListing(ctx context.Context, client redis.UniversalClient, prefix string) {
	var found atomic.Int64
	scan := func(ctx context.Context, node *redis.Client) error {
		keys := node.Scan(ctx, 0, prefix+":*", 5).Iterator()
		for keys.Next(ctx) {
			found.Add(1)
		}
		return keys.Err()
	}
	var err error
	switch client := client.(type) {
	case *redis.ClusterClient:
		err = client.ForEachMaster(ctx, scan)
	case *redis.Client:
		err = scan(ctx, client)
	}
	if err != nil || found.Load() != lists {
		log.Fatalf("found %d keys instead of %d, with the error %v", found.Load(), lists, err)
	}
}

func main() {
	ctx := context.Background()
	if os.Args[1] == "pipelines" {
		sendPipelines(ctx, connect(os.Args[2], os.Args[4]), os.Args[3])
	}
	prefix := os.Args[2]
	client := connect(os.Args[1], os.Args[3])
	for number := 0; ; number++ {
		if number == lists {
			checkListing(ctx, client, prefix)
		}
		if err := client.RPush(ctx, fmt.Sprintf("%s:%d", prefix, number%lists), number).Err(); err != nil {
			log.Println(err)
		} else {
			fmt.Println(number)
		}
		time.Sleep(time.Millisecond) // pace: A write is mostly in flight, so that a needless failover repeats one.
	}
}
