<?xml version="1.0" encoding="UTF-8"?>
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>

  <parent>
    <groupId>pennon</groupId>
    <artifactId>pennon-parent</artifactId>
    <version>0.8.0</version>
  </parent>

  <artifactId>pennon-openfeature</artifactId>
  <name>Pennon OpenFeature provider</name>
  <description>An OpenFeature provider that evaluates locally.</description>

  <dependencies>
    <dependency>
      <groupId>pennon</groupId>
      <artifactId>pennon-client</artifactId>
      <version>${project.version}</version>
    </dependency>
    <dependency>
      <groupId>dev.openfeature</groupId>
      <artifactId>sdk</artifactId>
      <version>1.18.2</version>
    </dependency>
    <!-- The SDK's classes use these annotations, and javac's lint looks for them. -->
    <dependency>
      <groupId>com.github.spotbugs</groupId>
      <artifactId>spotbugs-annotations</artifactId>
      <version>4.8.6</version>
      <scope>provided</scope>
    </dependency>
  </dependencies>

  <build>
    <plugins>
      <plugin>
        <artifactId>maven-jar-plugin</artifactId>
        <configuration>
          <archive>
            <manifestEntries>
              <Automatic-Module-Name>pennon.openfeature</Automatic-Module-Name>
            </manifestEntries>
          </archive>
        </configuration>
      </plugin>
      <!-- The provider is compiled with the oldest supported SDK, and tested with the newest too. -->
      <plugin>
        <artifactId>maven-surefire-plugin</artifactId>
        <executions>
          <execution>
            <id>newest-sdk</id>
            <goals>
              <goal>test</goal>
            </goals>
            <configuration>
              <classpathDependencyExcludes>dev.openfeature:sdk</classpathDependencyExcludes>
              <additionalClasspathDependencies>
                <dependency>
                  <groupId>dev.openfeature</groupId>
                  <artifactId>sdk</artifactId>
                  <version>1.22.0</version>
                </dependency>
              </additionalClasspathDependencies>
              <systemPropertyVariables>
                <sdk>newest</sdk>
              </systemPropertyVariables>
              <reportNameSuffix>newest-sdk</reportNameSuffix>
            </configuration>
          </execution>
        </executions>
      </plugin>
    </plugins>
  </build>
</project>
