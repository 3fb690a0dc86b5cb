// Counts upwards into a list from several goroutines, and hears its own messages, for tests/ctl/setup/resends.rs.
package main

import (
	"context"
	"fmt"
	"log"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"many/redoubt"
)

func main() {
	ctx := context.Background()
	client, err := redoubt.Connect(".")
	if err != nil {
		log.Fatal(err)
	}
	var next atomic.Int64
	repeat := func(write func(n int64) error) {
		for ; ; time.Sleep(20 * time.Millisecond) {
			n := next.Add(1)
			if err := write(n); err != nil {
				fmt.Println("failed", n, err)
			} else {
				fmt.Println("ok", n)
			}
		}
	}
	go repeat(func(n int64) error { return client.RPush(ctx, "{k}many.go", n).Err() })
	for _, send := range []func(context.Context, func(redis.Pipeliner) error) ([]redis.Cmder, error){
		client.Pipelined, client.TxPipelined,
	} {
		go repeat(func(n int64) error {
			_, err := send(ctx, func(pipe redis.Pipeliner) error {
				pipe.RPush(ctx, "{k}many.go", n)
				return pipe.LLen(ctx, "{k}many.go").Err()
			})
			return err
		})
	}
	go func() {
		for ; ; time.Sleep(50 * time.Millisecond) {
			client.Publish(ctx, "{k}go", "news")
		}
	}()
	for message := range client.Subscribe(ctx, "{k}go").Channel() {
		fmt.Println("heard", message.Payload)
	}
}
