<?xml version="1.0" encoding="UTF-8"?>
<!-- Apache Avro's Java library, in the version that Confluent's registry 8.3 uses. Judge.java runs with it. -->
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>millrace.local</groupId>
  <artifactId>avro-judge</artifactId>
  <version>1</version>
  <packaging>pom</packaging>
  <dependencies>
    <dependency>
      <groupId>org.apache.avro</groupId>
      <artifactId>avro</artifactId>
      <!-- 1.12.2 refuses {"type": "Name"} for a named type. Existing files have that spelling, so the registry accepts it. -->
      <version>1.12.1</version>
    </dependency>
  </dependencies>
</project>
