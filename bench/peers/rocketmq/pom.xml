<?xml version="1.0" encoding="UTF-8"?>
<!-- A load from Apache RocketMQ's Java client, and a launcher for its broker with the gRPC proxy. -->
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>

  <parent>
    <groupId>ringmq</groupId>
    <artifactId>common</artifactId>
    <version>1</version>
    <relativePath>../../../tests/apache/common</relativePath>
  </parent>
  <artifactId>bench-rocketmq</artifactId>

  <dependencies>
    <!-- The proxy depends on the broker and the client. -->
    <dependency>
      <groupId>org.apache.rocketmq</groupId>
      <artifactId>rocketmq-proxy</artifactId>
      <version>5.5.1</version>
    </dependency>
  </dependencies>

  <build>
    <finalName>bench-rocketmq</finalName>
  </build>
</project>
