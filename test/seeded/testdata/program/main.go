// Command program prints a secret, as an agent would create a key.
package main

import (
	"crypto/rand"
	"fmt"
	"testing"
)

func main() { fmt.Println("secret", rand.Text(), testing.Testing()) }
