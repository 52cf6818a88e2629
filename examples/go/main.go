// Sends one message and receives it with a push consumer.
package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/apache/rocketmq-client-go/v2"
	"github.com/apache/rocketmq-client-go/v2/consumer"
	"github.com/apache/rocketmq-client-go/v2/primitive"
	"github.com/apache/rocketmq-client-go/v2/producer"
	"github.com/apache/rocketmq-client-go/v2/rlog"
)

const (
	topic = "orders"
	tag   = "go"
	group = "example-go"
)

var (
	nameServers = strings.Split(cmp.Or(os.Getenv("NAMESRV_ADDR"), "127.0.0.1:9876"), ";")
	// Requests are not signed if the credentials are empty.
	credentials = primitive.Credentials{
		AccessKey: os.Getenv("RINGMQ_ACCESS_KEY"),
		SecretKey: os.Getenv("RINGMQ_SECRET_KEY"),
	}
)

func main() {
	rlog.SetLogLevel("error")
	id, err := send()
	if err != nil {
		log.Fatalf("failed to send: %v", err)
	}
	if err := receive(id); err != nil {
		log.Fatalf("failed to receive: %v", err)
	}
}

// send returns the id of the message.
func send() (string, error) {
	p, err := rocketmq.NewProducer(
		producer.WithNameServer(nameServers),
		producer.WithGroupName(group),
		producer.WithCredentials(credentials),
	)
	if err != nil {
		return "", err
	}
	if err := p.Start(); err != nil {
		return "", err
	}
	defer p.Shutdown()

	message := primitive.NewMessage(topic, []byte("Hello from Go")).WithTag(tag)
	result, err := p.SendSync(context.Background(), message)
	if err != nil {
		return "", err
	}
	fmt.Println("sent:", result.MsgID)
	return result.MsgID, nil
}

// receive consumes until the message with this id arrives.
func receive(id string) error {
	c, err := rocketmq.NewPushConsumer(
		consumer.WithNameServer(nameServers),
		consumer.WithGroupName(group),
		consumer.WithCredentials(credentials),
		consumer.WithConsumeFromWhere(consumer.ConsumeFromFirstOffset),
	)
	if err != nil {
		return err
	}
	received := make(chan struct{})
	// Delivery is at least once, so the message can arrive twice.
	notify := sync.OnceFunc(func() { close(received) })
	selector := consumer.MessageSelector{Type: consumer.TAG, Expression: tag}
	err = c.Subscribe(topic, selector, func(_ context.Context, messages ...*primitive.MessageExt) (consumer.ConsumeResult, error) {
		for _, message := range messages {
			fmt.Println("received:", string(message.Body))
			if message.MsgId == id {
				notify()
			}
		}
		return consumer.ConsumeSuccess, nil
	})
	if err != nil {
		return err
	}
	if err := c.Start(); err != nil {
		return err
	}
	defer c.Shutdown()

	select {
	case <-received:
		return nil
	case <-time.After(time.Minute):
		return errors.New("the message did not arrive within 60 seconds")
	}
}
