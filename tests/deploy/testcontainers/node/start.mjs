// Starts the image with Testcontainers for Node: in its ZooKeeper mode below tag 8, else with KRaft.
import { execFileSync } from "node:child_process";
import { KafkaContainer } from "@testcontainers/kafka";
import { Wait } from "testcontainers";

for (const tag of ["0.1.0", "8.0.0"]) {
  // Without a strategy this version returns before the broker of any image has started.
  const kafka = await new KafkaContainer(`${process.env.IMAGE}:${tag}`).withWaitStrategy(Wait.forListeningPorts()).start();
  execFileSync("../carry-record", [`${kafka.getHost()}:${kafka.getMappedPort(9093)}`], { stdio: "inherit" });
  await kafka.stop();
}
