<?xml version="1.0" encoding="UTF-8"?>
<!-- Collects the published jars of Apache Kafka's server. -->
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>

  <parent>
    <groupId>ringmq</groupId>
    <artifactId>common</artifactId>
    <version>1</version>
    <relativePath>../../../tests/apache/common</relativePath>
  </parent>
  <artifactId>bench-kafka</artifactId>

  <dependencies>
    <dependency>
      <groupId>org.apache.kafka</groupId>
      <artifactId>kafka_2.13</artifactId>
      <version>4.4.0</version>
    </dependency>
  </dependencies>

  <build>
    <finalName>bench-kafka</finalName>
  </build>
</project>
