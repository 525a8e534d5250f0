// Sends pipelines with go-redis. tests/tests/product/failover/pipelines.rs describes the arguments.
package main

import (
	"context"
	"fmt"
	"log"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"
)

// The number of goroutines. One that reconnects can make the client drop the connections of the others.
const goroutines = 4

func sendPipelines(ctx context.Context, client redis.UniversalClient, prefix string) {
	var numbers atomic.Int64
	for count := 1; count < goroutines; count++ {
		go sendNumbers(ctx, client, prefix, &numbers)
	}
	sendNumbers(ctx, client, prefix, &numbers)
}

func sendNumbers(ctx context.Context, client redis.UniversalClient, prefix string, numbers *atomic.Int64) {
	for {
		number := numbers.Add(1) - 1
		pipeline := client.Pipeline()
		pipeline.Get(ctx, "cart:0")
		for _, digit := range "159d" {
			pipeline.RPush(ctx, fmt.Sprintf("%c:%s", digit, prefix), number)
		}
		if _, err := pipeline.Exec(ctx); err != nil {
			log.Println(err)
		} else {
			fmt.Println(number)
		}
		time.Sleep(10 * time.Millisecond) // pace: The nodes share the processors with all writers.
	}
}
