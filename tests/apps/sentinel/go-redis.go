// For sentinel.py: go-redis increments a counter. Debian 12 has its version 5.
package main

import (
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"

	"gopkg.in/redis.v5"
)

func main() {
	db, _ := strconv.Atoi(os.Getenv("APP_DB"))
	options := redis.FailoverOptions{MasterName: "mymaster", DB: db, ReadTimeout: 500 * time.Millisecond}
	for _, port := range strings.Fields(os.Getenv("APP_SENTINELS")) {
		options.SentinelAddrs = append(options.SentinelAddrs, "127.0.0.1:"+port)
	}
	client := redis.NewFailoverClient(&options)
	key := fmt.Sprint("app", os.Getpid())
	for {
		if err := client.Incr(key).Err(); err != nil {
			fmt.Println("error", err)
		} else {
			fmt.Println("done")
		}
		time.Sleep(10 * time.Millisecond)
	}
}
