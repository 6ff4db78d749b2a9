// KafkaJS in the matrix. ../application.py describes the arguments and the lines.

const readline = require("node:readline");
const { Kafka } = require("kafkajs");

const [brokers, topic, groupId] = process.argv.slice(3);
const say = (line) => process.stdout.write(line.replaceAll("\n", " ") + "\n");
// KafkaJS logs to standard output, which is for the runner.
console.log = console.info = console.error;

const kafka = new Kafka({ brokers: brokers.split(",") });
const producer = kafka.producer();
const lanes = [0, 1, 2].map((partition) => ({ partition, waiting: [], isSending: false }));

// One call at a time for each partition, with all that has come since the last. A call for several
// partitions drops records on any broker, if one of them moves to a leader that has answered already.
async function send(lane) {
  lane.isSending = true;
  while (lane.waiting.length > 0) {
    const numbers = lane.waiting.splice(0);
    const messages = numbers.map((number) => ({ partition: lane.partition, key: number, value: number }));
    try {
      await producer.send({ topic, messages });
      numbers.forEach((number) => say(`acknowledged ${number}`));
    } catch (error) {
      numbers.forEach((number) => say(`failed ${number} ${error}`));
    }
  }
  lane.isSending = false;
}

// It reads only committed records by default, and restarts by itself after a crash that can be retried.
async function consume() {
  const consumer = kafka.consumer({ groupId });
  consumer.on(consumer.events.GROUP_JOIN, () => say("joined"));
  consumer.on(consumer.events.CRASH, ({ payload }) => say(`error ${payload.error}`));
  await consumer.connect();
  await consumer.subscribe({ topic, fromBeginning: true });
  await consumer.run({
    eachMessage: async ({ partition, message }) => {
      say(`received ${partition} ${message.offset} ${message.value.toString("hex", 0, 8)}`);
    },
  });
}

async function obey() {
  await producer.connect();
  say("ready");
  for await (const line of readline.createInterface({ input: process.stdin })) {
    if (line === "consume") {
      consume().catch((error) => say(`error ${error}`));
    } else {
      const lane = lanes[Number(line) % lanes.length];
      lane.waiting.push(line);
      if (!lane.isSending) send(lane);
    }
  }
  process.exit(0);
}

obey();
