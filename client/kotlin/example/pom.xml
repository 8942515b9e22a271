<?xml version="1.0" encoding="UTF-8"?>
<!-- A project that uses the SDK's package. docs/apps/kotlin.md has its commands. -->
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>com.example</groupId>
  <artifactId>hello-chat</artifactId>
  <version>1</version>

  <properties>
    <chatd.version>0.1.7</chatd.version>
    <kotlin.version>2.5.0</kotlin.version>
    <kotlin.compiler.daemon>false</kotlin.compiler.daemon>
    <kotlin.compiler.jvmTarget>25</kotlin.compiler.jvmTarget>
  </properties>

  <repositories>
    <repository>
      <id>chatd</id>
      <url>file://${env.CHECKOUT}/target/kotlin/repository</url>
    </repository>
  </repositories>

  <dependencies>
    <dependency>
      <groupId>org.jetbrains.kotlin</groupId>
      <artifactId>kotlin-stdlib</artifactId>
      <version>${kotlin.version}</version>
    </dependency>
    <dependency>
      <groupId>dev.chat</groupId>
      <artifactId>chatd-jvm</artifactId>
      <version>${chatd.version}</version>
    </dependency>
  </dependencies>

  <build>
    <sourceDirectory>src/main/kotlin</sourceDirectory>
    <plugins>
      <plugin>
        <groupId>org.jetbrains.kotlin</groupId>
        <artifactId>kotlin-maven-plugin</artifactId>
        <version>${kotlin.version}</version>
      </plugin>
      <plugin>
        <artifactId>maven-dependency-plugin</artifactId>
        <version>3.11.0</version>
      </plugin>
    </plugins>
  </build>
</project>
