<!-- The libraries of Client.java and Server.java: tests/support/grpc_clients.py lets Maven fetch them. -->
<project>
  <modelVersion>4.0.0</modelVersion>
  <groupId>dev.parti</groupId>
  <artifactId>grpc-client-for-tests</artifactId>
  <version>1</version>
  <dependencies>
    <dependency>
      <groupId>io.grpc</groupId>
      <artifactId>grpc-netty-shaded</artifactId>
      <version>1.85.1</version>
    </dependency>
  </dependencies>
</project>
