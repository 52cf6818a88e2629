// Translations for the dead letter pages.
import { addWords } from "./words.js";

addWords({
  "Also send those that were redelivered before": "同时发送此前已重新投递的消息",
  "Not sent, because they were already redelivered:": "此前已重新投递，本次未发送：",
  "Redelivery": "重新投递状态",
  "Dead letters that were already redelivered are not sent again.": "此前已重新投递的死信不会再次发送。",
  "awaits redelivery": "待重新投递",
  "was redelivered": "已重新投递",
});
