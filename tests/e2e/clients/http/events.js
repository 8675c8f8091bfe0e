// events.js URL: follows the records at URL with an EventSource, and prints the CloudEvent of each as {"received": …}.
// For each line "binary NUMBER" or "structured NUMBER" of its input, it posts a CloudEvent in that mode, and prints {"status": …}.
const { CloudEvent, HTTP, Kafka } = require("cloudevents");
const { EventSource } = require("eventsource");
const readline = require("node:readline");

const url = process.argv[2];
const print = (event) => console.log(JSON.stringify(event));

const stream = new EventSource(`${url}?from=latest&format=text`);
stream.addEventListener("cursor", (event) => print({ cursor: event.data }));
stream.onmessage = (message) => {
  const record = JSON.parse(message.data);
  const headers = Object.fromEntries(record.headers.map((header) => [header.key, header.value]));
  const { id, type, source, data } = Kafka.toEvent({ key: record.key, value: record.value, body: record.value, headers });
  print({ received: { id, type, source, data } });
};

readline.createInterface({ input: process.stdin }).on("line", async (line) => {
  const [mode, id] = line.split(" ");
  const event = new CloudEvent({ id, type: "order.placed", source: "/shop", data: { number: Number(id), name: "Zoë" } });
  const { headers, body } = HTTP[mode](event);
  // The broker restarts between two requests.
  const response = await fetch(url, { method: "POST", headers: { ...headers, connection: "close" }, body });
  print({ status: response.status });
});
