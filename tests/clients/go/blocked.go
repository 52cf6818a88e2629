package main

import (
	"fmt"

	"github.com/apache/rocketmq-client-go/v2/consumer"
	"github.com/apache/rocketmq-client-go/v2/primitive"
)

// blocked runs an orderly consumer of the tag "wanted" that fails every "poison": ringmq-go-clients --blocked NAMESRV TOPIC GROUP.
// See tests/system/mqadmin/blocked_queues.rs.
func blocked(namesrv, topic, group string) {
	listener := func(messages ...*primitive.MessageExt) consumer.ConsumeResult {
		body := string(messages[0].Body)
		if body == "poison" {
			return consumer.SuspendCurrentQueueAMoment
		}
		fmt.Println("CONSUMED", body)
		return consumer.ConsumeSuccess
	}
	w, selector := world{scenario: group, namesrv: namesrv}, consumer.MessageSelector{Type: consumer.TAG, Expression: "wanted"}
	if _, err := startConsumer(w, topic, selector, listener, consumer.WithGroupName(group), consumer.WithConsumerOrder(true)); err != nil {
		panic(err)
	}
	select {}
}
