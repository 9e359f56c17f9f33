<!-- The peer of this benchmark: tests/programs.py lets Maven fetch it. -->
<project>
  <modelVersion>4.0.0</modelVersion>
  <groupId>dev.parti</groupId>
  <artifactId>pekko-for-benchmarks</artifactId>
  <version>1</version>
  <dependencies>
    <dependency>
      <groupId>org.apache.pekko</groupId>
      <artifactId>pekko-cluster-sharding_2.13</artifactId>
      <version>1.7.0</version>
    </dependency>
  </dependencies>
</project>
