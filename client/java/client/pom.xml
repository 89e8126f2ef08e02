<?xml version="1.0" encoding="UTF-8"?>
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>

  <parent>
    <groupId>pennon</groupId>
    <artifactId>pennon-parent</artifactId>
    <version>0.8.0</version>
  </parent>

  <artifactId>pennon-client</artifactId>
  <name>Pennon client</name>
  <description>Evaluates Pennon's feature flags locally.</description>

  <dependencies>
    <dependency>
      <groupId>com.google.protobuf</groupId>
      <artifactId>protobuf-java</artifactId>
      <version>3.25.5</version>
      <scope>test</scope>
    </dependency>
    <!-- The version of Spring Boot 3.2. The client must run beside it. -->
    <dependency>
      <groupId>com.fasterxml.jackson.core</groupId>
      <artifactId>jackson-databind</artifactId>
      <version>2.15.4</version>
      <scope>test</scope>
    </dependency>
  </dependencies>
</project>
