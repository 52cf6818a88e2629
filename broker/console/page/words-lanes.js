// Translations for lanes.
import { addWords } from "./words.js";

addWords({
  "Base": "基线消费组",
  "Close lane": "关闭泳道",
  "Condition (SQL92)": "条件（SQL92）",
  "Its base receives all new messages, and those that the lane has not consumed. Some may arrive twice.": "其基线消费组将收到所有新消息，以及泳道尚未消费的消息。部分消息可能重复。",
  "Lane": "泳道",
  "Lanes": "泳道",
  "New lane": "新建泳道",
  "No lanes.": "没有泳道。",
  "Open lane": "开启泳道",
  "The lane receives the matching messages, and its base skips them. Start the canary afterwards, with the lane as its group.": "泳道接收匹配的消息，其基线消费组会跳过这些消息。请在开启之后启动灰度消费者，并以泳道作为其消费组。",
  "Topics, separated by commas": "主题（以逗号分隔）",
  "closed": "已关闭",
  "open": "已开启",
  "unfinished": "未完成",
});
