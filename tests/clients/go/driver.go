package main

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"

	rocketmq "github.com/apache/rocketmq-client-go/v2"
	"github.com/apache/rocketmq-client-go/v2/consumer"
	"github.com/apache/rocketmq-client-go/v2/primitive"
)

// A driver runs the commands of its input: ringmq-go-clients --driver.
// tests/src/harness/driver.rs describes the input and output.
type driver struct {
	producers  map[string]rocketmq.Producer
	verdicts   sync.Map
	deliveries atomic.Int64
}

func drive() {
	d := driver{producers: map[string]rocketmq.Producer{}}
	commands := make(chan []string, 1024)
	go func() {
		for words := range commands {
			if id, err := d.execute(words); err == nil {
				fmt.Println("DONE", words[1], id)
			} else {
				fmt.Println("ERROR", words[1], err)
			}
		}
	}()
	for input := bufio.NewScanner(os.Stdin); input.Scan(); {
		if words := strings.Fields(input.Text()); len(words) == 2 {
			verdict, _ := d.verdicts.LoadAndDelete(words[1])
			verdict.(chan bool) <- words[0] == "accept"
		} else {
			commands <- words
		}
	}
}

func (d *driver) execute(words []string) (string, error) {
	w, topic := world{scenario: words[1], namesrv: words[2]}, words[3]
	if words[0] == "send" {
		return d.send(w, primitive.NewMessage(topic, []byte(words[5])).WithTag(words[4]))
	}
	model := consumer.Clustering
	if words[5] == "BROADCASTING" {
		model = consumer.BroadCasting
	}
	listener := func(messages ...*primitive.MessageExt) consumer.ConsumeResult {
		number, verdict := strconv.FormatInt(d.deliveries.Add(1), 10), make(chan bool)
		d.verdicts.Store(number, verdict)
		fmt.Println("GOT", words[1], number, string(messages[0].Body))
		if <-verdict {
			return consumer.ConsumeSuccess
		}
		return consumer.ConsumeRetryLater
	}
	_, err := startConsumer(w, topic, consumer.MessageSelector{}, listener, consumer.WithGroupName(words[4]), consumer.WithConsumerModel(model))
	return "", err
}

func (d *driver) send(w world, message *primitive.Message) (string, error) {
	if d.producers[w.namesrv] == nil {
		p, err := newProducer(w)
		if err != nil {
			return "", err
		}
		d.producers[w.namesrv] = p
	}
	result, err := d.producers[w.namesrv].SendSync(context.Background(), message)
	if err = sent(result, err); err != nil {
		return "", err
	}
	return result.MsgID, nil
}
