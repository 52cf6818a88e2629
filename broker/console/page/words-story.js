// Translations for the story of a message.
import { addWords } from "./words.js";

addWords({
  "A consumer received it and may have processed it, but did not commit it.": "消费者收到过该消息，可能已处理，但没有提交。",
  "A consumer received it, but the broker could not confirm that consumer's filter.": "消费者收到过该消息，但 Broker 无法确认该消费者的过滤条件。",
  "A reset moved the group's offset past it.": "位点重置使消费组越过了该消息。",
  "It is no longer pending, and was not found in its queue.": "它已不再等待投递，队列中也未找到它。",
  "It was delivered, and the broker gave up on it without an acknowledgement.": "消息曾被投递，但未获确认，Broker 已不再投递。",
  "Its dead letter was redelivered, but that copy was not found.": "它的死信已重新投递，但未找到重新投递的副本。",
  "Its producer has recalled it. No group receives it.": "生产者已撤回该消息，任何消费组都不会收到。",
  "Its transaction was rolled back, by its producer or after the last transaction check. No group receives it.": "它的事务已回滚（由生产者回滚，或回查次数用尽），任何消费组都不会收到。",
  "Only a master knows whether its transaction has ended.": "只有主节点知道它的事务是否已结束。",
  "The group had consumed it before its offset moved back.": "消费组在位点回退之前已消费过该消息。",
  "The group has no offset in this queue. Unless it broadcasts, its start position decides.": "消费组在此队列没有位点。除非是广播消费，否则是否收到取决于起始消费位置。",
  "The group has passed it, but the broker has no record of a delivery.": "消费组已越过该消息，但 Broker 没有投递记录。",
  "The group has passed it. This does not show that a consumer received it.": "消费组已越过该消息，但这不能说明消费者收到过它。",
  "The group started after it.": "消费组的起始位置在该消息之后。",
  "dead letter redelivered": "死信已重新投递",
  "removed without an acknowledgement": "未获确认即被移除",
  "skipped": "已跳过",
});
