// Scenarios beyond plain sends and pulls: transactions, delayed messages, SQL92, request-reply and traces.
package main

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"

	rocketmq "github.com/apache/rocketmq-client-go/v2"
	"github.com/apache/rocketmq-client-go/v2/consumer"
	"github.com/apache/rocketmq-client-go/v2/primitive"
	"github.com/apache/rocketmq-client-go/v2/producer"
)

// byBody takes a transaction's outcome from its body. Those with the prefix "asked-" wait for a transaction check.
type byBody struct{}

func decision(word string) primitive.LocalTransactionState {
	switch word {
	case "commit":
		return primitive.CommitMessageState
	case "rollback":
		return primitive.RollbackMessageState
	}
	return primitive.UnknowState
}

func (byBody) ExecuteLocalTransaction(message *primitive.Message) primitive.LocalTransactionState {
	return decision(string(message.Body))
}

// A check for a transaction that already ended means that the broker missed its end, so it is left open.
func (byBody) CheckLocalTransaction(message *primitive.MessageExt) primitive.LocalTransactionState {
	_, word, _ := strings.Cut(string(message.Body), "asked-")
	return decision(word)
}

func transactions(w world) error {
	p, err := rocketmq.NewTransactionProducer(byBody{}, producerOptions(w)...)
	if err != nil {
		return err
	}
	if err := p.Start(); err != nil {
		return err
	}
	defer p.Shutdown()
	for _, body := range []string{"commit", "rollback", "asked-rollback", "asked-commit"} {
		if _, err := p.SendMessageInTransaction(context.Background(), primitive.NewMessage(w.name(""), []byte(body))); err != nil {
			return err
		}
	}
	return consumeAll(w, w.name(""), []string{"commit", "asked-commit"})
}

// sendWith sends each body with one property.
func sendWith(w world, properties map[string][2]string) error {
	p, err := newProducer(w)
	if err != nil {
		return err
	}
	defer p.Shutdown()
	for body, property := range properties {
		message := primitive.NewMessage(w.name(""), []byte(body))
		message.WithProperty(property[0], property[1])
		if err := sent(send(p, message)); err != nil {
			return err
		}
	}
	return nil
}

// Each body states its delay.
func delays(w world) error {
	begin := time.Now().Truncate(time.Millisecond)
	err := sendWith(w, map[string][2]string{
		"2500ms": {"TIMER_DELAY_MS", "2500"},
		"3s":     {"TIMER_DELAY_SEC", "3"},
		"4s":     {"TIMER_DELIVER_MS", strconv.FormatInt(begin.UnixMilli()+4000, 10)},
		"5s":     {primitive.PropertyDelayTimeLevel, "2"},
	})
	if err != nil {
		return err
	}
	var got collector
	c, err := startConsumer(w, w.name(""), consumer.MessageSelector{}, func(messages ...*primitive.MessageExt) consumer.ConsumeResult {
		if due, _ := time.ParseDuration(string(messages[0].Body)); time.Since(begin) < due {
			messages[0].Body = []byte("early")
		}
		got.add(messages...)
		return consumer.ConsumeSuccess
	})
	if err != nil {
		return err
	}
	defer c.Shutdown()
	return got.await([]string{"2500ms", "3s", "4s", "5s"})
}

func sql92(w world) error {
	err := sendWith(w, map[string][2]string{
		"cheap": {"price", "3"}, "fair": {"price", "20"}, "dear": {"price", "100"}, "near": {"city", "Köln"}, "far": {"city", "Lima"},
	})
	if err != nil {
		return err
	}
	selector := consumer.MessageSelector{Type: consumer.SQL92, Expression: "price BETWEEN 10 AND 50 OR city IN ('Köln', 'Bonn')"}
	return consumeSelected(w, w.name(""), selector, []string{"fair", "near"})
}

func requestReply(w world) error {
	p, err := newProducer(w)
	if err != nil {
		return err
	}
	defer p.Shutdown()
	if err := sendAll(p, w.name(""), []string{"makes the topic"}); err != nil {
		return err
	}
	c, err := startConsumer(w, w.name(""), consumer.MessageSelector{}, func(messages ...*primitive.MessageExt) consumer.ConsumeResult {
		reply, err := consumer.CreateReplyMessage(messages[0], nil)
		if err != nil || consumer.GetReplyToClient(messages[0]) == "" {
			return consumer.ConsumeSuccess
		}
		reply.Body = append([]byte("re: "), messages[0].Body...)
		// The broker learns of the requester from its first heartbeat, which this client sends 1 s after it starts, or
		// 30 s later.
		for tries := 0; tries < 400 && sent(send(p, reply)) != nil; tries++ {
			time.Sleep(100 * time.Millisecond)
		}
		return consumer.ConsumeSuccess
	})
	if err != nil {
		return err
	}
	defer c.Shutdown()
	reply, err := p.Request(context.Background(), 45*time.Second, primitive.NewMessage(w.name(""), []byte("ping")))
	if err == nil && string(reply.Body) != "re: ping" {
		return fmt.Errorf("the reply is %q", reply.Body)
	}
	return err
}

func trace(w world) error {
	traces := w.name("_traces")
	config := primitive.TraceConfig{TraceTopic: traces, NamesrvAddrs: []string{w.namesrv}, Credentials: credentials()}
	p, err := newProducer(w, producer.WithTrace(&config))
	if err != nil {
		return err
	}
	defer p.Shutdown()
	if err := sendAll(p, traces, []string{"makes the topic"}); err != nil {
		return err
	}
	result, err := send(p, primitive.NewMessage(w.name(""), []byte("traced")))
	if err := sent(result, err); err != nil {
		return err
	}
	var got collector
	c, err := startConsumer(w, traces, consumer.MessageSelector{}, func(messages ...*primitive.MessageExt) consumer.ConsumeResult {
		if body := string(messages[0].Body); strings.Contains(body, result.MsgID) {
			messages[0].Body = []byte(body[:len("Pub")])
			got.add(messages...)
		}
		return consumer.ConsumeSuccess
	})
	if err != nil {
		return err
	}
	defer c.Shutdown()
	return got.await([]string{"Pub"})
}
