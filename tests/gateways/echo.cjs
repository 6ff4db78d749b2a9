// Connects as Zigbee2MQTT does, and prints the lengths of its own two messages as they come back.
// Arguments: URL VERSION USER PASSWORD TOPIC CERTIFICATE
const { readFileSync } = require("node:fs");
const mqtt = require("mqtt");

async function main(url, version, username, password, topic, certificate) {
  const will = { topic: "zigbee2mqtt/bridge/state", payload: "offline", qos: 1, retain: true };
  const options = { protocolVersion: Number(version), username, password, will, ca: readFileSync(certificate), reconnectPeriod: 0 };
  const client = await mqtt.connectAsync(url, options);
  const payloads = ["on", "0123456".repeat(10000)];
  client.on("message", (_, payload) => {
    console.log(payload.toString() === payloads.shift() ? payload.length : "wrong");
    if (payloads.length === 0) client.end();
  });
  await client.subscribeAsync("zigbee2mqtt/#");
  // The messages do not wait for the SUBACK.
  client.subscribe(topic, { qos: 1 });
  for (const payload of payloads) client.publish(topic, payload, { qos: 1 });
}

main(...process.argv.slice(2));
