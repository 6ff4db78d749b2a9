<?xml version="1.0" encoding="UTF-8"?>
<!-- Lists the jars of the old Kafka that old_kafka.py runs; nothing is built from it. -->
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>millrace.local</groupId>
  <artifactId>old-kafka</artifactId>
  <version>1</version>
  <packaging>pom</packaging>

  <dependencies>
    <!-- the broker, and ZooKeeper with it -->
    <dependency><groupId>org.apache.kafka</groupId><artifactId>kafka_2.12</artifactId><version>2.1.1</version></dependency>
    <!-- logging back end: no Kafka pom names one -->
    <dependency><groupId>org.slf4j</groupId><artifactId>slf4j-simple</artifactId><version>1.7.25</version></dependency>
  </dependencies>
</project>
