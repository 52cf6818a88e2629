package main

import (
	"bufio"
	"fmt"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/apache/rocketmq-client-go/v2/consumer"
	"github.com/apache/rocketmq-client-go/v2/primitive"
)

// delivery runs a push consumer until its input ends: ringmq-go-clients --delivery NAMESRV TOPIC [GROUP].
// The default group is "go".
// tests/deploy/delivery/consumers.py describes the input and output, and tests/src/harness/recorders.rs the variable.
func delivery(namesrv, topic, group string) {
	var running sync.Mutex
	var fails atomic.Bool
	tags := os.Getenv("RINGMQ_TAGS")
	listener := func(messages ...*primitive.MessageExt) consumer.ConsumeResult {
		// By default, a batch has one message.
		label := string(messages[0].Body)
		fmt.Println("BEGAN", group, label)
		running.Lock()
		defer running.Unlock()
		isFaulty := strings.HasSuffix(label, "77") || strings.HasSuffix(label, "7") && messages[0].ReconsumeTimes == 0
		if fails.Load() || tags != "" && isFaulty {
			fmt.Println("FAILED", group, label)
			return consumer.ConsumeRetryLater
		}
		fmt.Println("CONSUMED", group, label)
		return consumer.ConsumeSuccess
	}
	// As by default, the client's ID ends in its process ID.
	instance := consumer.WithInstance(strconv.Itoa(os.Getpid()))
	selector, options := consumer.MessageSelector{}, []consumer.Option{consumer.WithGroupName(group), instance}
	if tags != "" {
		selector = consumer.MessageSelector{Type: consumer.TAG, Expression: tags}
		options = append(options, consumer.WithConsumeFromWhere(consumer.ConsumeFromLastOffset))
	}
	_, err := startConsumer(world{namesrv: namesrv}, topic, selector, listener, options...)
	if err != nil {
		panic(err)
	}
	for input := bufio.NewScanner(os.Stdin); input.Scan(); fmt.Println("DONE") {
		switch command := input.Text(); command {
		case "pause":
			running.Lock()
		case "resume":
			running.Unlock()
		case "fail", "succeed":
			fails.Store(command == "fail")
		}
	}
}
