package main

import (
	"errors"
	"sync"
	"time"

	"github.com/apache/rocketmq-client-go/v2/consumer"
	"github.com/apache/rocketmq-client-go/v2/primitive"
	"github.com/apache/rocketmq-client-go/v2/producer"
)

// These run only if they are named.
var optionalScenarios = []scenario{{"send_back", sendBack}}

// An orderly consumer passes a failing message only after it has sent it back to its store host.
func sendBack(w world) error {
	p, err := newProducer(w, producer.WithQueueSelector(producer.NewHashQueueSelector()))
	if err != nil {
		return err
	}
	defer p.Shutdown()
	for _, body := range []string{"failing", "next"} {
		if err := sent(send(p, primitive.NewMessage(w.name(""), []byte(body)).WithShardingKey("k"))); err != nil {
			return err
		}
	}
	passed := make(chan struct{})
	pass := sync.OnceFunc(func() { close(passed) })
	c, err := startConsumer(w, w.name(""), consumer.MessageSelector{}, func(messages ...*primitive.MessageExt) consumer.ConsumeResult {
		if string(messages[0].Body) == "failing" {
			return consumer.SuspendCurrentQueueAMoment
		}
		pass()
		return consumer.ConsumeSuccess
	}, consumer.WithConsumerOrder(true), consumer.WithMaxReconsumeTimes(1))
	if err != nil {
		return err
	}
	defer c.Shutdown()
	select {
	case <-passed:
		return nil
	case <-time.After(50 * time.Second):
		return errors.New("the failing message blocks its queue")
	}
}
