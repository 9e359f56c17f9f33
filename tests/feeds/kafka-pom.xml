<!-- The Kafka broker that tests run: tests/programs.py lets Maven fetch it. -->
<project>
  <modelVersion>4.0.0</modelVersion>
  <groupId>dev.parti</groupId>
  <artifactId>kafka-for-tests</artifactId>
  <version>1</version>
  <dependencies>
    <dependency>
      <groupId>org.apache.kafka</groupId>
      <artifactId>kafka_2.13</artifactId>
      <version>4.0.0</version>
    </dependency>
  </dependencies>
</project>
