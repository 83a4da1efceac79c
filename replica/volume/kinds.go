package volume

// kinds is the table of operations. A Kind without a row is unknown, and cannot be encoded or
// decoded. A mutation's row must fill every column.
var kinds = [256]kindInfo{
	GetAttr:  {since: opVersion},
	Lookup:   {since: opVersion},
	Access:   {since: opVersion},
	ReadLink: {since: opVersion},
	Read:     {since: opVersion},
	ReadDir:  {since: opVersion},
	FSStat:   {since: opVersion},
	Commit:   {since: opVersion},
	ReadMap:  {since: DisksOp},

	ReadSnapshot: {since: TrashOp},

	SetAttr:        {opVersion, OrderFile, needsNothing, touchesAllIfResizing},
	Write:          {opVersion, OrderFile, needsNewBlocks, touchesRange},
	Create:         {opVersion, OrderName, needsEntry, touchesAllIfResizing},
	MkDir:          {opVersion, OrderName, needsEntry, touchesNoData},
	Symlink:        {opVersion, OrderName, needsEntry, touchesNoData},
	MkNod:          {opVersion, OrderName, needsEntry, touchesNoData},
	Remove:         {opVersion, OrderName, needsNothing, touchesAll},
	RmDir:          {opVersion, OrderName, needsNothing, touchesNoData},
	Rename:         {opVersion, OrderName | OrderName2, needsNothing, touchesAll},
	Link:           {opVersion, OrderName2, needsEntry, touchesNoData},
	Activate:       {opVersion, Unordered, needsNothing, touchesAll},
	Deactivate:     {opVersion, Unordered, needsNothing, touchesAll},
	VerifyRange:    {opVersion, Unordered, needsNothing, touchesAll},
	VerifyTable:    {opVersion, Unordered, needsNothing, touchesNoData},
	VerifyNote:     {opVersion, Unordered, needsNothing, touchesNoData},
	Repair:         {opVersion, Unordered, needsNothing, touchesAll},
	Snapshot:       {LayersOp, OrderFiles, needsEntry, touchesAll},
	Rollback:       {LayersOp, OrderFiles, needsNothing, touchesAll},
	DeleteSnapshot: {LayersOp, OrderFiles, needsNothing, touchesAll},
	Clone:          {LayersOp, OrderFile | OrderName2, needsEntry, touchesAll},
	FreeLayer:      {LayersOp, Unordered, needsNothing, touchesAll},
	Merge:          {LayersOp, Unordered, needsNothing, touchesAll},
	Attach:         {DisksOp, Unordered, needsNothing, touchesAll},
	Deallocate:     {DisksOp, OrderFile, needsNothing, touchesRange},
	LocalMerge:     {LocalMergeOp, Unordered, needsNothing, touchesAll},
	FreezeTop:      {LocalMergeOp, Unordered, needsNothing, touchesAll},
}

type kindInfo struct {
	since   byte // the first operation version that has the kind
	order   Order
	space   spaceUse
	touches dataUse
}

func (k Kind) known() bool { return kinds[k].since != 0 }

// Order names the fields of an Op that identify the files and names that it changes or depends on.
// Two waiting mutations that share one of them must be proposed in the order of their arrival.
type Order uint8

const (
	Unordered  Order = 1 << iota // fencing, verification and garbage collection keep their own order
	OrderFile                    // the content and attributes of File
	OrderName                    // Name in the directory File
	OrderName2                   // Name2 in the directory File2
	OrderFiles                   // the content and attributes of each of Files
)

// Order returns the ordering rule of a mutation, and 0 for a query.
func (k Kind) Order() Order { return kinds[k].order }

// spaceUse is the disk space that a mutation needs (Volume.SpaceNeeded).
type spaceUse uint8

const (
	// needsNothing includes Merge, which frees as much in the upper layer as it takes in the lower
	// one. The reserve covers the moment in between. A LocalMerge is only proposed while space is ample.
	needsNothing spaceUse = iota + 1
	// needsEntry counts as one block and one file. The table grows, a new file is usually written
	// to, and after a snapshot every overwrite needs a new block.
	needsEntry
	needsNewBlocks // the blocks of its range that are not allocated yet
)

// dataUse is the file data that a mutation may change or read. An indirect write must not overtake
// an entry that touches its range (plan.go).
type dataUse uint8

const (
	touchesNoData        dataUse = iota + 1
	touchesRange                 // the range that it names in File
	touchesAllIfResizing         // like touchesAll if it sets a size, else like touchesNoData
	touchesAll
)
