// Takes the lock named by its argument with the library's defaults, and releases it when its input ends. Exits with 1
// if the library reports the lock as lost.
package main

import (
	"fmt"
	"io"
	"log"
	"os"

	"github.com/hashicorp/consul/api"
)

func main() {
	client, err := api.NewClient(api.DefaultConfig())
	check(err)
	lock, err := client.LockKey(os.Args[1])
	check(err)
	lost, err := lock.Lock(nil)
	check(err)
	fmt.Println("held")
	ended := make(chan struct{})
	go func() {
		io.Copy(io.Discard, os.Stdin)
		close(ended)
	}()
	select {
	case <-lost:
		log.Fatal("lost")
	case <-ended:
		check(lock.Unlock())
		fmt.Println("released")
	}
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
